using System.Collections.Immutable;
using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>
/// Searches the changelog for the changes to the given key. It reads the revisions of the key's <see cref="KeyVersionChain"/>, and scans
/// only those before the chain. Not thread-safe.
/// </summary>
/// <param name="since">The search may leave out the changes before the last one that is at or before this revision.</param>
public sealed class KeyHistorySearch(ITableReader table, ReadOnlyMemory<byte> key, long since)
{
    private readonly KeyVersionChain _chain = new(table, key, since);
    private bool _isChainKnown;

    // Reads the revisions up to _lastRevision: first those of the scan, then each of the chain. Null in between.
    private IChangeReader? _changes;
    private long _lastRevision;
    private bool _isScanning;

    /// <summary>The key's last change in the revision being read, or null if none was found yet.</summary>
    private KeyChange? _lastChange;

    private int _lastChangePosition;
    private bool _hasResults;

    /// <summary>The first changelog record of the revision being read. It holds the revision's changes, author and time.</summary>
    private ReadOnlyMemory<byte> _revisionMainRecord;

    /// <param name="results">Receives the key's changes, oldest first, and at most one per revision.</param>
    /// <returns>False if the search has ended.</returns>
    /// <exception cref="TableClosedException">The table was closed.</exception>
    public bool TrySearchMore(int maxBytes, ICollection<KeyChange> results)
    {
        if (!_isChainKnown)
        {
            FollowChain();
            return true;
        }

        if (_changes is null)
        {
            if (!_chain.Revisions.TryPop(out _lastRevision))
                return false;
            _changes = table.OpenChanges(_lastRevision, ChangeParts.All);
            _isScanning = false;
        }

        if (!TryProcess(_changes.Read(_isScanning ? maxBytes : 1), results))
        {
            FinishRevision(results);
            _changes = null;
        }

        return true;
    }

    private void FollowChain()
    {
        _isChainKnown = !_chain.TryFollow();
        if (!_isChainKnown || _chain.LastUnsearchedRevision == 0)
            return;
        _changes = table.OpenChanges(1, ChangeParts.All);
        _lastRevision = _chain.LastUnsearchedRevision;
        _isScanning = true;
    }

    /// <returns>False if no record up to <see cref="_lastRevision"/> is left.</returns>
    private bool TryProcess(ChangelogRead read, ICollection<KeyChange> results)
    {
        if (read is ChangelogRead.Compacted compacted)
        {
            _changes = table.OpenChanges(compacted.OldestRevision, ChangeParts.All);
            return true;
        }

        if (read is not ChangelogRead.Records { Items: var records })
            return false;
        foreach (StoredChange record in records)
        {
            if (record.Revision > _lastRevision)
                return false;
            ProcessRecord(record, results);
        }

        return true;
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
