using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Core.Changes;

namespace Regatta.Server.Events;

/// <summary>Decodes one changelog record at a time, so that it can handle revisions of any size. Not thread-safe.</summary>
/// <remarks>
/// The keys that a range delete removed are stored in additional records. The transaction's later operations produce their events only
/// after those records have been read.
/// </remarks>
/// <param name="initialChain">The running hash of the table's history before the first revision to read, or null if unknown.</param>
internal sealed class RevisionEventDecoder(ChainHash? initialChain)
{
    private ImmutableArray<Change> _changes = [];
    private int _changeIndex;
    private int _recordBytes;
    private long _remainingKeyCount;
    private WatchedRevision? _current;

    /// <summary>The revision of the most recently read record, or 0 if none has been read.</summary>
    public long Revision => _current?.Number ?? 0;

    /// <summary>True if all events of <see cref="Revision"/> were returned.</summary>
    public bool IsRevisionComplete => _changeIndex == _changes.Length;

    /// <summary>The size of the record that stays in memory until <see cref="Revision"/> is complete.</summary>
    public int RetainedBytes => IsRevisionComplete ? 0 : _recordBytes;

    /// <summary>The hash of the table's history up to the last revision whose events were all returned, or null if unknown.</summary>
    public ChainHash? Chain => IsRevisionComplete && _current is not null ? _current.Chain : PreviousChain;

    /// <summary>The hash of the table's history before <see cref="Revision"/>, or null if unknown.</summary>
    public ChainHash? PreviousChain => _current is null ? initialChain : _current.PreviousChain;

    /// <summary>
    /// Detects a diverged history: returns false if the first record does not continue the hash chain from <c>initialChain</c>. Always
    /// returns true for later records, or if <c>initialChain</c> is null.
    /// </summary>
    public bool ContinuesHistory(in StoredChange record) =>
        _current is not null || initialChain is not { } chain || ChangeCodec.ContinuesChain(chain, record.Revision, record.Record);

    /// <param name="record">The next record of the changelog. On the first call, it must be the first record of a revision.</param>
    /// <exception cref="InvalidDataException">The record is not a valid successor of the previous one.</exception>
    public void Decode(in StoredChange record, List<WatchEvent> events)
    {
        if (record.Part == 0)
            BeginRevision(record, events);
        else
            DecodeRemovedKeys(record, events);
    }

    private void BeginRevision(in StoredChange record, List<WatchEvent> events)
    {
        if (!IsRevisionComplete)
            throw new InvalidDataException($"The changelog's revision {Revision} misses {_remainingKeyCount} of the keys that it removed.");
        ChangeRecord decoded = ChangeCodec.Read(record.Record);
        (_changes, _recordBytes) = (decoded.Changes, record.Record.Length);
        ChainHash? previousChain = _current is null ? initialChain : _current.Chain;
        _current = new WatchedRevision(record.Revision, previousChain, decoded.Chain, ChangeCodec.ReadOrigin(record.Record));
        _changeIndex = 0;
        EmitEvents(events);
    }

    private void DecodeRemovedKeys(in StoredChange record, List<WatchEvent> events)
    {
        RemovedKeys removed = ChangeCodec.ReadRemovedKeys(record.Record);
        if (IsRevisionComplete || record.Revision != Revision || removed.ChangeIndex != _changeIndex
            || removed.Keys.Length > _remainingKeyCount)
            throw new InvalidDataException(
                $"Part {record.Part} of the changelog's revision {record.Revision} lists removed keys that none of its changes deletes.");
        foreach (RemovedKey key in removed.Keys)
            events.Add(new WatchEvent(_current!, _changeIndex, key.Key, default, 0, 0, key.PrevModRevision));
        _remainingKeyCount -= removed.Keys.Length;
        if (_remainingKeyCount > 0)
            return;
        _changeIndex++;
        EmitEvents(events);
    }

    /// <summary>Emits the revision's events up to the next range delete, whose removed keys follow in separate changelog records.</summary>
    private void EmitEvents(List<WatchEvent> events)
    {
        for (; !IsRevisionComplete; _changeIndex++)
        {
            switch (_changes[_changeIndex])
            {
                case Change.Put put:
                    events.Add(new WatchEvent(
                        _current!, _changeIndex, put.Key, put.Value, put.CreateRevision, put.Version, put.PrevModRevision)
                    { Lease = put.Lease });
                    break;
                case Change.Delete delete:
                    events.Add(new WatchEvent(_current!, _changeIndex, delete.Key, default, 0, 0, delete.PrevModRevision));
                    break;
                case Change.DeleteRange delete:
                    _remainingKeyCount = delete.DeletedCount;
                    return;
            }
        }

        // Free the values now, because the next record might not arrive for a long time.
        (_changes, _changeIndex) = ([], 0);
    }
}
