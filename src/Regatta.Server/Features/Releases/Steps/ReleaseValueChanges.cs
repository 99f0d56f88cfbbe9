using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;

namespace Regatta.Server.Features.Releases.Steps;

/// <summary>Computes the changes of a release, in key order.</summary>
internal static class ReleaseValueChanges
{
    public static ValueChange FromRecords(KeyRecord? before, KeyRecord? after) =>
        ReleaseMessageExtensions.CreateChange(WireBytes.Wrap((before ?? after)!.Key), ValueOf(before), ValueOf(after));

    /// <summary>Returns the differences between two tables by scanning both in full.</summary>
    public static List<ValueChange> Between(ITableView before, ITableView after)
    {
        List<ValueChange> changes = [];
        using ViewComparison comparison = new(before, after, (old, current) => changes.Add(FromRecords(old, current)));
        comparison.Advance(long.MaxValue);
        return changes;
    }

    /// <summary>Computes the changes that roll the table back to a completed release. Hotfixed keys are left as they are.</summary>
    /// <param name="requestedId">The release to return to, or 0 for the default; see <see cref="RollbackRequest.To"/>.</param>
    /// <exception cref="ServerException">The release is unknown, is no longer retained, or was itself rolled back.</exception>
    public static (long Release, List<ValueChange> Changes) ForRollback(StagedView table, Decision decision, long requestedId)
    {
        long target = GetRollbackReleaseId(decision, requestedId);
        Dictionary<ByteString, ByteString?> values = [];
        foreach (ValueChange change in decision.CompletedReleases().Where(release => release.Id > target)
            .SelectMany(release => table.ReadChanges(release.Id)))
            values.TryAdd(change.Key, change.OldValue());
        return (target, [.. values.Keys.Except(decision.Hotfixes.Select(static fix => fix.Key)).InKeyOrder()
            .Select(key => ReleaseMessageExtensions.CreateChange(key, table.Get(key), values[key]))
            .Where(static change => change.OldValue() != change.NewValue())]);
    }

    /// <returns>The id of the release to roll back to. If there is nothing to undo, the id of the last completed release.</returns>
    private static long GetRollbackReleaseId(Decision decision, long requestedId)
    {
        if (requestedId == 0 && decision.IsRollingBack())
            return decision.FindRelease(decision.Release)!.RollbackTo;
        if (decision.FindRelease(decision.Stable)!.RollbackTo is > 0 and long lastTarget && (requestedId == 0 || requestedId == lastTarget))
            return decision.Stable;
        long[] choices =
            [.. decision.CompletedReleases().Where(static release => !release.IsRolledBack).Select(static release => release.Id)];
        if (requestedId == 0)
            return choices.SkipLast(1).LastOrDefault(decision.Stable);
        if (choices.Contains(requestedId))
            return requestedId;
        string name = decision.NameOf(requestedId, withMessage: false);
        string advice = $"choose one of these releases: {string.Join(", ", choices.Select(id => decision.NameOf(id, withMessage: false)))}";
        Release? requested = decision.FindRelease(requestedId);
        if (requested is { IsRolledBack: true })
            throw ServerError.FailedPrecondition(
                $"cannot roll back to release {name}, because that release was itself rolled back; {advice}. "
                + "To get its changes back, put them in the draft and run `regatta release start --insist`").ToException();
        string cause = requested is null ? "does not exist or is too old" : "has not completed";
        throw ServerError.NotFound($"cannot roll back to release {name}, because it {cause}; {advice}").ToException();
    }

    private static ByteString? ValueOf(KeyRecord? record) => record is null ? null : WireBytes.Wrap(record.Value);
}
