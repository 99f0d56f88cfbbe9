using System.Collections.Immutable;
using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>Looks up the old value of an overwritten or deleted key in the changelog. Not thread-safe.</summary>
/// <remarks>
/// It first tries the revision that wrote the value. If that was compacted, it uses the copy that was saved when the value was replaced
/// (see <see cref="ITableStore.SavesBefore"/>). The most recently read revisions are cached, because many lookups often need the same ones.
/// </remarks>
/// <param name="open">Opens a changelog reader that starts at the given revision.</param>
public sealed class PastValues(Func<long, ChangeParts, IChangeReader> open)
{
    private const int PageBytes = 64 << 10;

    private readonly Dictionary<ReadOnlyMemory<byte>, KeyRecord> _saved = new(KeyComparer.Instance);
    private ImmutableArray<Change> _changes = [];
    private long _written;
    private long _replaced;
    private long _changesBytes;
    private long _savedBytes;

    /// <summary>The total number of bytes read from the changelog so far.</summary>
    public long BytesRead { get; private set; }

    /// <summary>The size of the cached changelog records.</summary>
    public long CachedBytes => _changesBytes + _savedBytes;

    /// <param name="written">The revision that wrote the record.</param>
    /// <param name="replaced">The later revision that overwrote or deleted the record.</param>
    /// <returns>The old record, or null if the changelog no longer has it.</returns>
    /// <exception cref="TableClosedException">The table was closed.</exception>
    /// <exception cref="InvalidDataException">The changelog is damaged.</exception>
    public KeyRecord? Find(ReadOnlyMemory<byte> key, long written, long replaced)
    {
        if (written != _written)
            _changes = Read(written);
        _written = written;
        for (int at = _changes.Length - 1; at >= 0; at--)
        {
            if (_changes[at] is Change.Put put && put.Key.Span.SequenceEqual(key.Span))
                return new KeyRecord(put.Key, put.HeaderAt(written), put.Value);
        }

        if (replaced != _replaced)
            ReadSaved(replaced);
        _replaced = replaced;
        return _saved.GetValueOrDefault(key);
    }

    /// <summary>Clears the cached changelog records.</summary>
    public void Forget()
    {
        (_written, _replaced, _changes, _changesBytes, _savedBytes) = (0, 0, [], 0, 0);
        _saved.Clear();
    }

    private ImmutableArray<Change> Read(long revision)
    {
        _changesBytes = 0;
        if (open(revision, ChangeParts.Effects).Read(1) is not ChangelogRead.Records { Items: [var record, ..] })
            return [];
        _changesBytes = record.Record.Length;
        BytesRead += _changesBytes;
        return ChangeCodec.Read(record.Record).Changes;
    }

    private void ReadSaved(long revision)
    {
        _saved.Clear();
        _savedBytes = 0;
        IChangeReader changes = open(revision, ChangeParts.All);
        while (changes.Read(PageBytes) is ChangelogRead.Records { Items: var parts } && parts[0].Revision == revision)
        {
            foreach (StoredChange part in parts.Where(part => part.Revision == revision && part.Part > 0))
            {
                BytesRead += part.Record.Length;
                _savedBytes += part.Record.Length;
                foreach (KeyRecord saved in ChangeCodec.ReadSaved(part.Record))
                    _saved[saved.Key] = saved;
            }
        }
    }
}
