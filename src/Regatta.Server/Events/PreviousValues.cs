using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Core.Changes;
using Regatta.Core.Queries;

namespace Regatta.Server.Events;

/// <summary>
/// Looks up the previous values for watch events (etcd's <c>prev_kv</c>) in the changelog, using <see cref="PastValues"/>. Compacted values
/// are not available. Not thread-safe.
/// </summary>
/// <param name="open">Opens a changelog reader that starts at the given revision.</param>
/// <remarks>
/// A snapshot with a different history can replace the table at any time, so a lookup can return a value from the wrong history. After a
/// lookup, the caller must check that this has not happened.
/// </remarks>
internal sealed class PreviousValues(Func<long, ChangeParts, IChangeReader> open)
{
    private readonly PastValues _past = new(open);

    // Caches the last revision that was loaded, because several changes of one transaction often need the same revision.
    private long _revision;
    private long _bytesRead;
    private ImmutableArray<Change> _changes = [];

    /// <summary>The total number of bytes read from the changelog so far.</summary>
    public long BytesRead => _past.BytesRead + _bytesRead;

    /// <inheritdoc cref="PastValues.CachedBytes"/>
    public long CachedBytes => _past.CachedBytes;

    /// <summary>
    /// Returns the placeholder to use when an event's previous value was compacted. It contains only the key and mod revision. Returns null
    /// if the key did not exist before the event.
    /// </summary>
    public static KeyRecord? NotKept(in WatchEvent change) =>
        change.Replaced == 0 ? null : new KeyRecord(change.Key, new RecordHeader(0, change.Replaced, 0), default);

    /// <summary>Looks up the key's record as it was before the given event.</summary>
    /// <returns>
    /// The record, a placeholder if it was compacted, or null if the key did not exist. See <see cref="WatchEvent.Previous"/>.
    /// </returns>
    /// <exception cref="TableClosedException">The table was closed, or its state is being replaced.</exception>
    /// <exception cref="InvalidDataException">The changelog is damaged.</exception>
    public KeyRecord? Of(in WatchEvent change)
    {
        if (change.Replaced != 0 && change.Replaced != change.Revision)
            return Detached(_past.Find(change.Key, change.Replaced, change.Revision)) ?? NotKept(change);
        if (change.Replaced == 0 || !Load(change.Replaced))
            return NotKept(change);
        // The previous value was written in the same revision, so look for it among the transaction's earlier operations.
        for (int at = change.Position - 1; at >= 0; at--)
        {
            if (at < _changes.Length && _changes[at] is Change.Put put && put.Key.Span.SequenceEqual(change.Key.Span))
                return new KeyRecord(
                    put.Key, new RecordHeader(put.CreateRevision, change.Replaced, put.Version) { Lease = put.Lease }, put.Value);
        }

        return NotKept(change);
    }

    /// <summary>Frees the cached changelog records.</summary>
    public void Forget()
    {
        _past.Forget();
        (_revision, _changes) = (0, []);
    }

    /// <summary>Copies a record that is a small part of its revision, or it would keep the whole revision in memory.</summary>
    private KeyRecord? Detached(KeyRecord? found) => found is not null && found.Value.Length < CachedBytes / 2
        ? new KeyRecord(found.Key.ToArray(), found.Header, found.Value.ToArray())
        : found;

    /// <returns>False if the changelog does not have the revision.</returns>
    private bool Load(long revision)
    {
        if (revision == _revision)
            return true;
        if (open(revision, ChangeParts.Effects).Read(1) is not ChangelogRead.Records { Items: [var record, ..] })
            return false;
        _changes = ChangeCodec.Read(record.Record).Changes;
        _revision = revision;
        _bytesRead += record.Record.Length;
        return true;
    }
}
