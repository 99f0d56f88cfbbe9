using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Core.Changes;

namespace Regatta.Server.Events;

/// <summary>
/// Converts changelog records to watch events, in order. It works one record at a time, so it can handle revisions of any size. Not
/// thread-safe.
/// </summary>
/// <remarks>
/// The keys that a range delete removed are stored in additional records. The transaction's later operations produce their events only
/// after those records have been read.
/// </remarks>
/// <param name="before">The running hash of the table's history before the first revision to read, or null if unknown.</param>
internal sealed class RevisionEvents(ChainHash? before)
{
    private ImmutableArray<Change> _changes = [];
    private int _at;
    private int _recordBytes;
    private long _removed;
    private WatchedRevision? _current;

    /// <summary>The revision of the most recently read record, or 0 if none has been read.</summary>
    public long Revision => _current?.Number ?? 0;

    /// <summary>True if all events of <see cref="Revision"/> were returned.</summary>
    public bool IsComplete => _at == _changes.Length;

    /// <summary>The size of the record that stays in memory until <see cref="Revision"/> is complete.</summary>
    public int RetainedBytes => IsComplete ? 0 : _recordBytes;

    /// <summary>The hash of the table's history up to the last revision whose events were all returned, or null if unknown.</summary>
    public ChainHash? Chain => IsComplete && _current is not null ? _current.Chain : Before;

    /// <summary>The hash of the table's history before <see cref="Revision"/>, or null if unknown.</summary>
    public ChainHash? Before => _current is null ? before : _current.Before;

    /// <summary>
    /// Detects a diverged history: returns false if the first record does not continue the hash chain from <c>before</c>. Always returns
    /// true for later records, or if <c>before</c> is null.
    /// </summary>
    public bool Continues(in StoredChange record) =>
        _current is not null || before is not { } known || ChangeCodec.Continues(known, record.Revision, record.Record);

    /// <summary>Converts a changelog record, and appends the resulting events to <c>events</c>.</summary>
    /// <param name="record">The next record of the changelog. On the first call, it must be the first record of a revision.</param>
    /// <exception cref="InvalidDataException">The record is not a valid successor of the previous one.</exception>
    public void Take(in StoredChange record, List<WatchEvent> events)
    {
        if (record.Part == 0)
            Begin(record, events);
        else
            TakeKeys(record, events);
    }

    private void Begin(in StoredChange record, List<WatchEvent> events)
    {
        if (!IsComplete)
            throw new InvalidDataException($"The changelog's revision {Revision} misses {_removed} of the keys that it removed.");
        ChangeRecord read = ChangeCodec.Read(record.Record);
        (_changes, _recordBytes) = (read.Changes, record.Record.Length);
        _current = new WatchedRevision(record.Revision, _current is null ? before : _current.Chain, read.Chain);
        _at = 0;
        GoOn(events);
    }

    private void TakeKeys(in StoredChange record, List<WatchEvent> events)
    {
        RemovedKeys removed = ChangeCodec.ReadRemovedKeys(record.Record);
        if (IsComplete || record.Revision != Revision || removed.Position != _at || removed.Keys.Length > _removed)
            throw new InvalidDataException(
                $"Part {record.Part} of the changelog's revision {record.Revision} lists removed keys that none of its changes deletes.");
        foreach (RemovedKey key in removed.Keys)
            events.Add(new WatchEvent(_current!, _at, key.Key, default, 0, 0, key.Replaced));
        _removed -= removed.Keys.Length;
        if (_removed > 0)
            return;
        _at++;
        GoOn(events);
    }

    /// <summary>Emits the revision's events up to the next range delete, whose removed keys follow in separate changelog records.</summary>
    private void GoOn(List<WatchEvent> events)
    {
        for (; !IsComplete; _at++)
        {
            switch (_changes[_at])
            {
                case Change.Put put:
                    events.Add(new WatchEvent(
                        _current!, _at, put.Key, put.Value, put.CreateRevision, put.Version, put.Replaced)
                    { Lease = put.Lease });
                    break;
                case Change.Delete delete:
                    events.Add(new WatchEvent(_current!, _at, delete.Key, default, 0, 0, delete.Replaced));
                    break;
                case Change.DeleteRange delete:
                    _removed = delete.Removed;
                    return;
            }
        }

        // Free the values now, because the next record might not arrive for a long time.
        (_changes, _at) = ([], 0);
    }
}
