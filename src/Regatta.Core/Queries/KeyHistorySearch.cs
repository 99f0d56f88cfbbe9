using System.Collections.Immutable;
using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>Searches the changelog for all changes to the given key. Not thread-safe.</summary>
/// <param name="from">The first revision to search. If it was compacted, the search starts at the oldest remaining one.</param>
public sealed class KeyHistorySearch(ITableReader table, ReadOnlyMemory<byte> key, long from)
{
    private IChangeReader _changes = table.OpenChanges(from, ChangeParts.All);

    /// <summary>The key's last change in the revision being read, or null if none was found yet.</summary>
    private KeyChange? _lastChange;

    private int _lastChangePosition;
    private bool _hasResults;

    /// <summary>The first changelog record of the revision being read. It holds the revision's changes, author and time.</summary>
    private ReadOnlyMemory<byte> _revisionMainRecord;

    /// <param name="results">Receives the key's changes, oldest first, and at most one per revision.</param>
    /// <returns>False if the end of the changelog was reached.</returns>
    /// <exception cref="TableClosedException">The table was closed.</exception>
    public bool TrySearchMore(int maxBytes, ICollection<KeyChange> results)
    {
        switch (_changes.Read(maxBytes))
        {
            case ChangelogRead.Compacted compacted:
                _changes = table.OpenChanges(compacted.OldestRevision, ChangeParts.All);
                return true;
            case ChangelogRead.Records { Items: var records }:
                foreach (StoredChange record in records)
                    ProcessRecord(record, results);
                return true;
            default:
                FinishRevision(results);
                return false;
        }
    }

    private void ProcessRecord(in StoredChange record, ICollection<KeyChange> results)
    {
        if (record.Part == 0)
        {
            FinishRevision(results);
            _revisionMainRecord = record.Record;
        }

        // Most records do not contain the key, so search the raw bytes before decoding.
        if (record.Record.Span.IndexOf(key.Span) >= 0)
            Find(record, results);
    }

    private void Find(in StoredChange record, ICollection<KeyChange> results)
    {
        if (record.Part == 0)
        {
            ImmutableArray<Change> changes = ChangeCodec.Read(record.Record).Changes;
            for (int position = 0; position < changes.Length; position++)
            {
                if (changes[position] is Change.Put put && IsKey(put.Key))
                    RecordChange(position, record.Revision, new KeyRecord(put.Key, put.HeaderAt(record.Revision), put.Value));
                else if (changes[position] is Change.Delete delete && IsKey(delete.Key))
                    RecordChange(position, record.Revision, null);
            }
        }
        else if (ChangeCodec.MatchesFilter(record.Part, record.Record.Span, ChangeParts.WithRemovedKeys))
        {
            RemovedKeys removed = ChangeCodec.ReadRemovedKeys(record.Record);
            // Ignore this range delete if a later operation in the same revision put the key again.
            if ((_lastChange is null || removed.ChangeIndex > _lastChangePosition) && removed.Keys.Any(removedKey => IsKey(removedKey.Key)))
                RecordChange(removed.ChangeIndex, record.Revision, null);
        }
        else if (!_hasResults
            && ChangeCodec.ReadPreviousValues(record.Record).FirstOrDefault(savedRecord => IsKey(savedRecord.Key)) is { } replaced)
        {
            // The key's previous value was written before the revisions being searched, but the changelog saved a copy when it was
            // replaced. Report that copy. Its author is unknown.
            results.Add(new KeyChange(replaced.Header.ModRevision, replaced, null));
        }
    }

    private void RecordChange(int position, long revision, KeyRecord? record) =>
        (_lastChangePosition, _lastChange) = (position, new KeyChange(revision, record, ChangeCodec.ReadOrigin(_revisionMainRecord)));

    private void FinishRevision(ICollection<KeyChange> results)
    {
        if (_lastChange is not null)
        {
            results.Add(_lastChange);
            _hasResults = true;
        }

        _lastChange = null;
    }

    private bool IsKey(ReadOnlyMemory<byte> other) => other.Span.SequenceEqual(key.Span);
}

/// <param name="Record">The key's record after the change, or null if the key was deleted.</param>
/// <param name="Origin">The author and time of the change, or null if they are unknown.</param>
public sealed record KeyChange(long Revision, KeyRecord? Record, CommandOrigin? Origin);
