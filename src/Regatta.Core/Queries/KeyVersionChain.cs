using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>
/// Finds the latest revisions that wrote a key, without a scan: each put names the revision of the value that it replaced. The chain ends
/// where the key was created. Not thread-safe.
/// </summary>
/// <param name="since">The chain also ends with the first write at or before this revision.</param>
internal sealed class KeyVersionChain(ITableReader table, ReadOnlyMemory<byte> key, long since)
{
    // Each write costs two seeks. So for a key with more writes, a scan is soon cheaper.
    private const int MaxLength = 1000;

    // 0 once the chain has ended.
    private long _nextRevision = table.Get(key.Span, withValue: false) is { Found: true } current ? current.Header.ModRevision : 0;

    /// <summary>The revisions that were found, oldest on top.</summary>
    public Stack<long> Revisions { get; } = new();

    /// <summary>Earlier changes that are needed can be in the revisions up to this one. 0 if there are none.</summary>
    public long LastUnsearchedRevision { get; private set; } = long.MaxValue;

    /// <summary>Reads one changelog record. Returns false if the chain has ended.</summary>
    /// <exception cref="TableClosedException">The table was closed.</exception>
    public bool TryFollow()
    {
        long revision = _nextRevision;
        _nextRevision = 0;
        if (revision == 0 || Revisions.Count == MaxLength)
            return false;
        ChangelogRead read = table.OpenChanges(revision, ChangeParts.AllWithoutLargeValues).Read(1);
        if (read is ChangelogRead.Compacted)
            LastUnsearchedRevision = 0;
        if (FindFirstPut(read, revision) is not { } put)
            return false;

        Revisions.Push(revision);
        LastUnsearchedRevision = revision > since ? revision - 1 : 0;
        if (revision > since && put.PrevModRevision < revision)
            _nextRevision = put.PrevModRevision;
        return true;
    }

    private Change.Put? FindFirstPut(ChangelogRead read, long revision)
    {
        if (read is not ChangelogRead.Records { Items: [var record, ..] } || record.Revision != revision)
            return null;
        return ChangeCodec.Read(record.Record).Changes.OfType<Change.Put>().FirstOrDefault(put => put.Key.Span.SequenceEqual(key.Span));
    }
}
