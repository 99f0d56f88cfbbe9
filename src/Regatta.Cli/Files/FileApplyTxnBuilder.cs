using Google.Protobuf;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Files;

/// <summary>
/// Builds the transaction of <c>regatta apply</c>. It writes the planned changes only if no key under the target prefix has changed since
/// the command read those keys. See docs/design/interfaces.md#files.
/// </summary>
internal sealed class FileApplyTxnBuilder(KeyFolderSnapshot baseState, IReadOnlyList<KeyDiff> changes)
{
    public TxnRequest Request { get; } = new()
    {
        Table = baseState.Folder.Table,
        Compare = { CreateCompares(baseState) },
        Success = { changes.Select(change => ToRequestOp(baseState.Folder.FullKey(change.Key), change.NewValue)) },
    };

    /// <summary>
    /// Builds a read-only transaction that tests whether <see cref="Request"/> exceeds the size limits. The probe contains the same keys
    /// and values and passes through the same nodes. It is slightly smaller, so if a node rejects it as too large, the real write would
    /// fail too.
    /// </summary>
    public TxnRequest CreateSizeLimitProbeTxn() => new()
    {
        Table = baseState.Folder.Table,
        Consistency = Consistency.Global,
        Compare = { changes.Select(
            change => new Compare { Key = baseState.Folder.FullKey(change.Key), Value = change.NewValue ?? ByteString.Empty }) },
    };

    public ByteString[] FindConflicts(KeyFolderSnapshot current) =>
        [.. baseState.Pairs.Keys.Union(current.Pairs.Keys).Where(key => baseState.GetModRevision(key) != current.GetModRevision(key))
            .Order(KeyDiff.KeyComparer)];

    /// <summary>
    /// Builds compares that succeed only if the keys under the prefix have not changed since they were read. One compare checks the mod
    /// revisions, to detect created and updated keys. Another checks the number of keys, to detect deleted ones.
    /// </summary>
    private static Compare[] CreateCompares(KeyFolderSnapshot state)
    {
        Compare folder = new() { Key = state.Folder.KeyRange.Key, RangeEnd = state.Folder.KeyRange.RangeEnd };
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

    private static RequestOp ToRequestOp(ByteString key, ByteString? value)
    {
        if (value is null)
            return new RequestOp { RequestDeleteRange = new() { Key = key } };
        return new RequestOp { RequestPut = new() { Key = key, Value = value } };
    }
}
