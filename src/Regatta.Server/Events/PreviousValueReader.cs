using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Core.Queries;

namespace Regatta.Server.Events;

/// <summary>Looks up the <c>prev_kv</c> of watch events in the changelog, unless it was compacted. Not thread-safe.</summary>
/// <remarks>
/// A snapshot with a different history can replace the table at any time, so a lookup can return a value from the wrong history. After a
/// lookup, the caller must check that this has not happened.
/// </remarks>
internal sealed class PreviousValueReader(Func<ITableReader> getTable)
{
    private readonly PreviousValueLookup _pastValues = new(getTable);

    // Caches the last revision that was loaded, because several changes of one transaction often need the same revision.
    private long _cachedRevision;
    private long _cachedBytes;
    private long _bytesRead;
    private ImmutableArray<Change> _cachedChanges = [];

    public long BytesRead => _pastValues.BytesRead + _bytesRead;

    /// <inheritdoc cref="PreviousValueLookup.CachedBytes"/>
    public long CachedBytes => _pastValues.CachedBytes + _cachedBytes;

    /// <summary>Contains only the key and mod revision. Null if the key did not exist before the event.</summary>
    public static KeyRecord? CompactedPlaceholder(in WatchEvent change) =>
        change.PreviousModRevision == 0 ? null : new KeyRecord(change.Key, new RecordHeader(0, change.PreviousModRevision, 0), default);

    /// <returns>The record, a placeholder if it was compacted, or null if the key did not exist.</returns>
    /// <exception cref="TableClosedException">The table was closed, or its state is being replaced.</exception>
    /// <exception cref="InvalidDataException">The changelog is damaged.</exception>
    public KeyRecord? Find(in WatchEvent change)
    {
        if (change.PreviousModRevision != 0 && change.PreviousModRevision != change.Revision)
            return CopyIfSmall(_pastValues.Find(change.Key, change.PreviousModRevision, change.Revision)) ?? CompactedPlaceholder(change);
        if (change.PreviousModRevision == 0 || !TryLoad(change.PreviousModRevision))
            return CompactedPlaceholder(change);
        // The previous value was written in the same revision, so look for it among the transaction's earlier operations.
        for (int index = change.IndexInRevision - 1; index >= 0; index--)
        {
            if (index < _cachedChanges.Length && _cachedChanges[index] is Change.Put put && put.Key.Span.SequenceEqual(change.Key.Span))
                return CopyIfSmall(new KeyRecord(
                    put.Key, new RecordHeader(put.CreateRevision, change.PreviousModRevision, put.Version) { LeaseId = put.Lease },
                    put.Value));
        }

        return CompactedPlaceholder(change);
    }

    public void ClearCache()
    {
        _pastValues.ClearCache();
        (_cachedRevision, _cachedBytes, _cachedChanges) = (0, 0, []);
    }

    /// <summary>Copies a record that is a small part of its revision, or it would keep the whole revision in memory.</summary>
    private KeyRecord? CopyIfSmall(KeyRecord? record)
    {
        if (record is not null && record.Value.Length < CachedBytes / 2)
            return new KeyRecord(record.Key.ToArray(), record.Header, record.Value.ToArray());
        return record;
    }

    /// <returns>False if the changelog does not have the revision.</returns>
    private bool TryLoad(long revision)
    {
        if (revision == _cachedRevision)
            return true;
        if (getTable().OpenChanges(revision, ChangeParts.ChangesAndOrigin).Read(1) is not ChangelogRead.Records { Items: [var record, ..] })
            return false;
        _cachedChanges = ChangeCodec.Read(record.Record).Changes;
        _cachedRevision = revision;
        _cachedBytes = record.Record.Length;
        _bytesRead += _cachedBytes;
        return true;
    }
}
