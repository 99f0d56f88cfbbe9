using Google.Protobuf;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Files;

/// <summary>
/// Builds the transaction of <c>regatta apply</c>. It writes the planned changes only if no key under the target prefix has changed since
/// the command read those keys. See docs/design/decisions/0045.
/// </summary>
internal sealed class ApplyTransaction(FolderState seen, IReadOnlyList<Change> changes)
{
    public TxnRequest Request { get; } = new()
    {
        Table = seen.Folder.Table,
        Compare = { IsUnchanged(seen) },
        Success = { changes.Select(change => Operation(seen.Folder.FullKey(change.Key), change.New)) },
    };

    /// <summary>
    /// Builds a read-only transaction that tests whether <see cref="Request"/> exceeds the size limits. The probe contains the same keys
    /// and values and passes through the same nodes. It is slightly smaller, so if a node rejects it as too large, the real write would
    /// fail too.
    /// </summary>
    public TxnRequest SizeProbe() => new()
    {
        Table = seen.Folder.Table,
        Consistency = Consistency.Global,
        Compare = { changes.Select(one => new Compare { Key = seen.Folder.FullKey(one.Key), Value = one.New ?? ByteString.Empty }) },
    };

    /// <summary>Returns the keys that were created, changed or deleted since the plan was made, in key order.</summary>
    public ByteString[] Conflicts(FolderState now) =>
        [.. seen.Pairs.Keys.Union(now.Pairs.Keys).Where(key => seen.ModRevision(key) != now.ModRevision(key)).Order(Change.KeyOrder)];

    /// <summary>
    /// Builds compares that succeed only if the keys under the prefix have not changed since they were read. One compare checks the mod
    /// revisions, to detect created and updated keys. Another checks the number of keys, to detect deleted ones.
    /// </summary>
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
        // An empty folder gets only the count check, because a revision compare is always false on an empty range.
        return state.Pairs.Count == 0 ? [sameCount] : [noneNewer, sameCount];
    }

    private static RequestOp Operation(ByteString key, ByteString? value) => value is null
        ? new RequestOp { RequestDeleteRange = new() { Key = key } }
        : new RequestOp { RequestPut = new() { Key = key, Value = value } };
}
