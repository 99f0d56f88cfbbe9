using System.Collections.Immutable;
using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>Looks up the old value of an overwritten or deleted key in the changelog. Not thread-safe.</summary>
/// <remarks>
/// It first tries the revision that wrote the value. If that was compacted, it uses the copy that was saved when the value was replaced
/// (see <see cref="ITableStore.SaveValuesBeforeRevision"/>). The most recently read revisions are cached, because many lookups often need
/// the same ones.
/// </remarks>
/// <param name="openChanges">Opens a changelog reader that starts at the given revision.</param>
public sealed class PreviousValueLookup(Func<long, ChangeParts, IChangeReader> openChanges)
{
    private const int PageBytes = 64 << 10;

    private readonly Dictionary<ReadOnlyMemory<byte>, KeyRecord> _cachedOldRecords = new(KeyComparer.Instance);
    private ImmutableArray<Change> _cachedChanges = [];
    private long _cachedChangesRevision;
    private long _cachedOldRecordsRevision;
    private long _cachedChangesBytes;
    private long _cachedOldRecordsBytes;

    public long BytesRead { get; private set; }

    /// <summary>The size of the cached changelog records.</summary>
    public long CachedBytes => _cachedChangesBytes + _cachedOldRecordsBytes;

    /// <param name="modRevision">The revision that wrote the record.</param>
    /// <param name="replacingRevision">The later revision that overwrote or deleted the record.</param>
    /// <returns>The old record, or null if the changelog no longer has it.</returns>
    /// <exception cref="TableClosedException">The table was closed.</exception>
    /// <exception cref="InvalidDataException">The changelog is damaged.</exception>
    public KeyRecord? Find(ReadOnlyMemory<byte> key, long modRevision, long replacingRevision)
    {
        if (modRevision != _cachedChangesRevision)
            _cachedChanges = Read(modRevision);
        _cachedChangesRevision = modRevision;
        for (int i = _cachedChanges.Length - 1; i >= 0; i--)
        {
            if (_cachedChanges[i] is Change.Put put && put.Key.Span.SequenceEqual(key.Span))
                return new KeyRecord(put.Key, put.HeaderAt(modRevision), put.Value);
        }

        if (replacingRevision != _cachedOldRecordsRevision)
            LoadOldRecords(replacingRevision);
        _cachedOldRecordsRevision = replacingRevision;
        return _cachedOldRecords.GetValueOrDefault(key);
    }

    public void ClearCache()
    {
        (_cachedChangesRevision, _cachedOldRecordsRevision, _cachedChanges, _cachedChangesBytes, _cachedOldRecordsBytes) = (0, 0, [], 0, 0);
        _cachedOldRecords.Clear();
        // A watch would otherwise keep the room for its largest revision for as long as it is open.
        _cachedOldRecords.TrimExcess();
    }

    private ImmutableArray<Change> Read(long revision)
    {
        _cachedChangesBytes = 0;
        if (openChanges(revision, ChangeParts.ChangesAndOrigin).Read(1) is not ChangelogRead.Records { Items: [var record, ..] })
            return [];
        _cachedChangesBytes = record.Record.Length;
        BytesRead += _cachedChangesBytes;
        return ChangeCodec.Read(record.Record).Changes;
    }

    private void LoadOldRecords(long revision)
    {
        _cachedOldRecords.Clear();
        _cachedOldRecordsBytes = 0;
        IChangeReader changes = openChanges(revision, ChangeParts.All);
        while (changes.Read(PageBytes) is ChangelogRead.Records { Items: var parts } && parts[0].Revision == revision)
        {
            foreach (StoredChange part in parts.Where(part => part.Revision == revision && part.Part > 0))
            {
                BytesRead += part.Record.Length;
                _cachedOldRecordsBytes += part.Record.Length;
                foreach (KeyRecord saved in ChangeCodec.ReadPreviousValues(part.Record))
                    _cachedOldRecords[saved.Key] = saved;
            }
        }
    }
}
