using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Core.Admission;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Files;

/// <summary>
/// The transaction that carries out a plan, provided that its keys are still as the plan saw them. Decision 0045 explains the compares.
/// </summary>
internal sealed class ApplyTransaction
{
    private readonly FolderState _seen;
    private readonly IReadOnlyCollection<ByteString> _sourceKeys;
    private readonly bool _guardsFolder;

    /// <param name="sourceKeys">All keys that have a file, changed or not.</param>
    public ApplyTransaction(FolderState seen, IReadOnlyCollection<ByteString> sourceKeys, IReadOnlyList<Change> changes, bool prune)
    {
        (_seen, _sourceKeys) = (seen, sourceKeys);
        Compare[] exact = [.. prune ? FolderIsUnchanged() : sourceKeys.Select(KeyIsUnchanged)];
        bool fits = exact.Length <= Limits.Default.TxnOperations
            && exact.Sum(static compare => (long)compare.CalculateSize()) <= Limits.Default.RequestBytes / 2;
        _guardsFolder = prune || !fits;
        Request = new TxnRequest { Table = seen.Folder.Table };
        if (_guardsFolder && seen.Pairs.Count == 0)
        {
            // Every compare of an empty range is false. So ask whether there are keys, and write if there are none.
            Request.Compare.Add(new Compare { Key = seen.Folder.Keys.Key, RangeEnd = seen.Folder.Keys.RangeEnd });
            Request.Failure.Add(changes.Select(Operation));
            return;
        }

        MissesDeletions = !fits;
        Request.Compare.Add(fits ? exact : Condensed(changes));
        Request.Success.Add(changes.Select(Operation));
    }

    public TxnRequest Request { get; }

    /// <summary>There are too many keys to compare each one, so the transaction may not notice that one was deleted.</summary>
    public bool MissesDeletions { get; }

    /// <summary>The other branch has no operations.</summary>
    public static bool WasApplied(TxnResponse reply) => reply.Responses.Count > 0;

    /// <summary>The keys that invalidate the plan in a later state, in key order.</summary>
    public ByteString[] Conflicts(FolderState now) =>
    [
        .. (_guardsFolder ? _seen.Pairs.Keys.Union(now.Pairs.Keys) : _sourceKeys)
            .Where(key => _seen.ModRevision(key) != now.ModRevision(key))
            .Order(Change.KeyOrder),
    ];

    /// <summary>
    /// Splits the folder into ranges of one key each. A write puts a newer revision into a range, and a deletion leaves it empty. Both
    /// make its compare false.
    /// </summary>
    private IEnumerable<Compare> FolderIsUnchanged()
    {
        KeySelection all = _seen.Folder.Keys;
        ByteString[] bounds = [all.Key, .. _seen.Pairs.Values.Select(static pair => pair.Key).Order(Change.KeyOrder).Skip(1), all.RangeEnd];
        return bounds.Zip(bounds.Skip(1), HasOnlyOldKeys);
    }

    private IEnumerable<Compare> Condensed(IReadOnlyList<Change> changes) => changes
        .Where(static change => change.Kind == ChangeKind.Update)
        .Select(change => KeyIsUnchanged(change.Key))
        .Prepend(HasOnlyOldKeys(_seen.Folder.Keys.Key, _seen.Folder.Keys.RangeEnd))
        .Take(Limits.Default.TxnOperations);

    private Compare HasOnlyOldKeys(ByteString start, ByteString end) => new()
    {
        Key = start,
        RangeEnd = end,
        Target = Compare.Types.CompareTarget.Mod,
        Result = Compare.Types.CompareResult.Less,
        ModRevision = (long)_seen.Revision + 1,
    };

    private Compare KeyIsUnchanged(ByteString key) =>
        new() { Key = _seen.Folder.FullKey(key), Target = Compare.Types.CompareTarget.Mod, ModRevision = _seen.ModRevision(key) };

    private RequestOp Operation(Change change) => change.New is null
        ? new RequestOp { RequestDeleteRange = new() { Key = _seen.Folder.FullKey(change.Key) } }
        : new RequestOp { RequestPut = new() { Key = _seen.Folder.FullKey(change.Key), Value = change.New } };
}
