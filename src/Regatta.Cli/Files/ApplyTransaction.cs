using Google.Protobuf;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Files;

/// <summary>The transaction that carries out a plan, provided that its folder is still as the plan saw it (decision 0045).</summary>
internal sealed class ApplyTransaction(FolderState seen, IReadOnlyList<Change> changes)
{
    public TxnRequest Request { get; } = new()
    {
        Table = seen.Folder.Table,
        Compare = { IsUnchanged(seen) },
        Success = { changes.Select(change => Operation(seen.Folder.FullKey(change.Key), change.New)) },
    };

    /// <summary>
    /// A read-only transaction with the same keys and values. It takes the route of <see cref="Request"/>, meets the same limits, and is
    /// slightly smaller. So if the nodes refuse its size, they would refuse the write.
    /// </summary>
    public TxnRequest SizeProbe() => new()
    {
        Table = seen.Folder.Table,
        Consistency = Consistency.Global,
        Compare = { changes.Select(one => new Compare { Key = seen.Folder.FullKey(one.Key), Value = one.New ?? ByteString.Empty }) },
    };

    /// <summary>The keys that invalidate the plan in a later state, in key order.</summary>
    public ByteString[] Conflicts(FolderState now) =>
        [.. seen.Pairs.Keys.Union(now.Pairs.Keys).Where(key => seen.ModRevision(key) != now.ModRevision(key)).Order(Change.KeyOrder)];

    /// <summary>If no key is newer than the state, all keys were in it. If their number is the same, too, none was deleted.</summary>
    private static Compare[] IsUnchanged(FolderState state)
    {
        Compare folder = new() { Key = state.Folder.Keys.Key, RangeEnd = state.Folder.Keys.RangeEnd };
        Compare sameCount = new(folder) { Target = Compare.Types.CompareTarget.Count, Count = state.Pairs.Count };
        Compare noneNewer = new(folder)
        {
            Target = Compare.Types.CompareTarget.Mod,
            Result = Compare.Types.CompareResult.Less,
            ModRevision = (long)state.Revision + 1,
        };
        // A compare of revisions is false for an empty range.
        return state.Pairs.Count == 0 ? [sameCount] : [noneNewer, sameCount];
    }

    private static RequestOp Operation(ByteString key, ByteString? value) => value is null
        ? new RequestOp { RequestDeleteRange = new() { Key = key } }
        : new RequestOp { RequestPut = new() { Key = key, Value = value } };
}
