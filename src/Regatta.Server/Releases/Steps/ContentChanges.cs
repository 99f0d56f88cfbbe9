using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Releases.Steps;

/// <summary>Computes the changes of a release, in key order.</summary>
internal static class ContentChanges
{
    public static ValueChange Of(KeyRecord? before, KeyRecord? after) =>
        ReleaseMessages.Change(WireBytes.Bytes((before ?? after)!.Key), ValueOf(before), ValueOf(after));

    /// <summary>Returns the differences between two tables by scanning both in full.</summary>
    public static List<ValueChange> Between(ITableView before, ITableView after)
    {
        List<ValueChange> changes = [];
        using ViewComparison comparison = new(before, after, (old, now) => changes.Add(Of(old, now)));
        comparison.Advance(long.MaxValue);
        return changes;
    }

    /// <summary>Computes the changes that roll the table back to a completed release. Hotfixed keys are left as they are.</summary>
    /// <param name="to">The release to return to, or 0 for the default; see <see cref="RollbackRequest.To"/>.</param>
    /// <exception cref="ServerException">The release is unknown, is no longer retained, or was itself rolled back.</exception>
    public static (long Release, List<ValueChange> Changes) OfRollback(StagedView table, Decision decision, long to)
    {
        long target = RollbackTarget(decision, to);
        Dictionary<ByteString, ByteString?> values = [];
        foreach (ValueChange change in decision.Completed().Where(one => one.Id > target).SelectMany(one => table.ReadChanges(one.Id)))
            values.TryAdd(change.Key, change.OldValue());
        return (target, [.. values.Keys.Except(decision.Hotfixes.Select(static fix => fix.Key)).InKeyOrder()
            .Select(key => ReleaseMessages.Change(key, table.Get(key), values[key]))
            .Where(static change => change.OldValue() != change.NewValue())]);
    }

    /// <returns>The id of the release to roll back to. If there is nothing to undo, the id of the last completed release.</returns>
    private static long RollbackTarget(Decision decision, long to)
    {
        if (to == 0 && decision.IsRollingBack())
            return decision.Find(decision.Release)!.RollbackTo;
        if (decision.Find(decision.Stable)!.RollbackTo is > 0 and long done && (to == 0 || to == done))
            return decision.Stable;
        long[] choices = [.. decision.Completed().Where(static one => !one.IsRolledBack).Select(static one => one.Id)];
        if (to == 0)
            return choices.SkipLast(1).LastOrDefault(decision.Stable);
        if (choices.Contains(to))
            return to;
        string advice = $"choose one of these releases: {string.Join(", ", choices)}";
        string cause = decision.Find(to) is null ? "does not exist or is too old" : "has not completed";
        throw (decision.Find(to) is { IsRolledBack: true }
            ? ServerError.Precondition(
                $"cannot roll back to release {to}, because that release was itself rolled back; {advice}. "
                + $"To get the changes of release {to} back, put them in the draft and run `regatta release start --insist`")
            : ServerError.NotFound(
                $"cannot roll back to release {to}, because it {cause}; {advice}")).ToException();
    }

    private static ByteString? ValueOf(KeyRecord? record) => record is null ? null : WireBytes.Bytes(record.Value);
}
