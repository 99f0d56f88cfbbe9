using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Queries;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Releases.Steps;

/// <summary>Computes the changes of a release, in key order.</summary>
internal static class ContentChanges
{
    public static ValueChange Of(KeyRecord? before, KeyRecord? after) =>
        ReleaseMessages.Change(WireBytes.Bytes((before ?? after)!.Key), ValueOf(before), ValueOf(after));

    /// <summary>Reads both tables completely.</summary>
    public static List<ValueChange> Between(ITableView before, ITableView after)
    {
        List<ValueChange> changes = [];
        using ViewComparison comparison = new(before, after, (old, now) => changes.Add(Of(old, now)));
        comparison.Advance(long.MaxValue);
        return changes;
    }

    /// <summary>The changes that bring back a completed release, apart from hotfixed keys.</summary>
    /// <param name="to">The release's id; 0: the one before the stable release.</param>
    /// <exception cref="ServerException">No such release is kept.</exception>
    public static (long Release, List<ValueChange> Changes) OfRollback(StagedView table, Decision decision, long to)
    {
        long[] earlier = [.. decision.Completed().SkipLast(1).Select(static release => release.Id)];
        if (earlier.Length == 0)
            throw ServerError.Precondition($"table '{decision.Table}' has no earlier release to roll back to").ToException();
        long target = to == 0 ? earlier[^1] : to;
        if (!earlier.Contains(target))
            throw ServerError.NotFound($"cannot roll back to release {to}; choose one of {string.Join(", ", earlier)}").ToException();

        Dictionary<ByteString, ByteString?> values = [];
        foreach (ValueChange change in decision.Completed().Where(one => one.Id > target).SelectMany(one => table.ReadChanges(one.Id)))
            values.TryAdd(change.Key, change.OldValue());
        return (target, [.. values.Keys.Except(decision.Hotfixes.Select(static fix => fix.Key)).InKeyOrder()
            .Select(key => ReleaseMessages.Change(key, table.Get(key), values[key]))
            .Where(static change => change.OldValue() != change.NewValue())]);
    }

    private static ByteString? ValueOf(KeyRecord? record) => record is null ? null : WireBytes.Bytes(record.Value);
}
