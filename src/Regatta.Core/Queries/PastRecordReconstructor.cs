using System.Collections.Immutable;
using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>
/// Uses the changelog to find the keys that have changed since a past revision, and to recover their values at that revision. Not
/// thread-safe.
/// </summary>
/// <param name="table">The table to read. Reading fails if a snapshot replaces the table in the meantime.</param>
/// <param name="revision">The past revision, 0 or more.</param>
/// <param name="maxRevision">Changes after this revision are ignored.</param>
public sealed class PastRecordReconstructor(ITableReader table, long revision, long maxRevision)
{
    private readonly IChangeReader _changes = table.OpenChanges(revision + 1, ChangeParts.All);

    /// <summary>For each changed key, its first change after the requested revision.</summary>
    private readonly Dictionary<ReadOnlyMemory<byte>, FirstChange> _firstChanges = new(KeyComparer.Instance);

    /// <summary>The records that the changed keys had at the requested revision. Filled in as they are found.</summary>
    private readonly Dictionary<ReadOnlyMemory<byte>, KeyRecord> _records = new(KeyComparer.Instance);

    /// <summary>
    /// The keys whose old values still need to be looked up, grouped by the revision that wrote those values. Null until all changes have
    /// been read.
    /// </summary>
    private Queue<IGrouping<long, ReadOnlyMemory<byte>>>? _pendingLookups;

    /// <summary>Other keys are ignored.</summary>
    public ReadOnlyMemory<byte> Prefix { get; init; }

    public int ChangedKeyCount => _firstChanges.Count;

    public long KeyBytes { get; private set; }

    /// <summary>Approximate bytes of the values that were found so far.</summary>
    public long ValueBytes { get; private set; }

    /// <summary>
    /// The changed keys in key order, each with its record at the past revision, or null if the key did not exist then. The list is
    /// complete once <see cref="TryReadMore"/> returns false.
    /// </summary>
    public IReadOnlyList<KeyValuePair<ReadOnlyMemory<byte>, KeyRecord?>> Records =>
        [.. _firstChanges.Keys.Order(KeyComparer.Instance).Select(key => KeyValuePair.Create(key, _records.GetValueOrDefault(key)))];

    /// <returns>True if more work remains.</returns>
    /// <exception cref="RevisionCompactedException">The changelog does not reach back so far.</exception>
    /// <exception cref="TableClosedException">The table was closed.</exception>
    public bool TryReadMore(int maxBytes)
    {
        if (_pendingLookups is null)
        {
            if (TryReadMoreChanges(maxBytes))
                return true;
            _pendingLookups = new(_firstChanges.Where(entry => entry.Value.PrevModRevision > 0 && !_records.ContainsKey(entry.Key))
                .GroupBy(static entry => entry.Value.PrevModRevision, static entry => entry.Key));
        }
        else
        {
            LookUp(_pendingLookups.Dequeue());
        }

        return _pendingLookups.Count > 0;
    }

    /// <returns>False if there are no more changes to read.</returns>
    private bool TryReadMoreChanges(int maxBytes)
    {
        switch (_changes.Read(maxBytes))
        {
            case ChangelogRead.Compacted compacted:
                throw new RevisionCompactedException($"the changelog begins at revision {compacted.OldestRevision}");
            case ChangelogRead.Records { Items: var records }:
                foreach (StoredChange record in records)
                {
                    if (record.Revision > maxRevision)
                        return false;
                    ProcessRecord(record);
                }

                return records[^1].Revision <= maxRevision;
            default:
                return false;
        }
    }

    private void ProcessRecord(in StoredChange record)
    {
        if (record.Part == 0)
        {
            ImmutableArray<Change> changes = ChangeCodec.Read(record.Record).Changes;
            for (int position = 0; position < changes.Length; position++)
            {
                if (changes[position] is Change.Put put)
                    RecordFirstChange(put.Key, new FirstChange(record.Revision, position, put.PrevModRevision));
                else if (changes[position] is Change.Delete delete)
                    RecordFirstChange(delete.Key, new FirstChange(record.Revision, position, delete.PrevModRevision));
                else if (changes[position] is Change.Break historyBreak && historyBreak.PreviousRevision < revision)
                    throw new RevisionCompactedException(
                        $"a recovery discarded revision {historyBreak.PreviousRevision + 1} and later ones");
            }

            return;
        }

        foreach (KeyRecord saved in ChangeCodec.ReadPreviousValues(record.Record))
        {
            // The changelog keeps copies of replaced values. Use only those that already existed at the requested revision.
            if (saved.Header.ModRevision <= revision && saved.Key.Span.StartsWith(Prefix.Span) && _records.TryAdd(saved.Key, saved))
                ValueBytes += saved.Value.Length;
        }

        if (ChangeCodec.MatchesFilter(record.Part, record.Record.Span, ChangeParts.WithRemovedKeys))
        {
            RemovedKeys removed = ChangeCodec.ReadRemovedKeys(record.Record);
            foreach (RemovedKey key in removed.Keys)
                RecordFirstChange(key.Key, new FirstChange(record.Revision, removed.ChangeIndex, key.PrevModRevision));
        }
    }

    private void RecordFirstChange(ReadOnlyMemory<byte> key, FirstChange change)
    {
        if (!key.Span.StartsWith(Prefix.Span))
            return;
        // The key is a slice of the changelog record. Store a copy, so that we do not hold on to the record's buffer.
        if (!_firstChanges.TryGetValue(key, out FirstChange existing))
        {
            _firstChanges.Add(key.ToArray(), change);
            KeyBytes += key.Length;
        }
        else if (existing.Revision == change.Revision && existing.Position > change.Position)
        {
            // This change ran before the one already recorded. It was read later because the changelog stores a range delete's keys after
            // the revision's other changes.
            _firstChanges[key] = change;
        }
    }

    private void LookUp(IGrouping<long, ReadOnlyMemory<byte>> keys)
    {
        HashSet<ReadOnlyMemory<byte>> missingKeys = new(keys, KeyComparer.Instance);
        if (table.OpenChanges(keys.Key, ChangeParts.ChangesAndOrigin).Read(1) is ChangelogRead.Records { Items: [var record, ..] })
        {
            // If a revision puts a key several times, the last put counts.
            foreach (Change.Put put in ChangeCodec.Read(record.Record).Changes.OfType<Change.Put>().Reverse())
            {
                if (!missingKeys.Remove(put.Key))
                    continue;
                KeyRecord pastRecord = RecordCopy.Of(put.Key.Span, put.HeaderAt(keys.Key), put.Value.Span);
                _records.Add(pastRecord.Key, pastRecord);
                ValueBytes += pastRecord.Value.Length;
            }
        }

        if (missingKeys.Count > 0)
            throw new RevisionCompactedException($"the changelog has lost a value of revision {keys.Key}");
    }

    /// <summary>
    /// A key's first change after the requested revision. The record that this change replaced is the one to reconstruct.
    /// </summary>
    /// <param name="Position">Index of the change within its revision.</param>
    /// <param name="PrevModRevision">The key's mod revision before the change, or 0 if the key did not exist.</param>
    private readonly record struct FirstChange(long Revision, int Position, long PrevModRevision);
}

public sealed class RevisionCompactedException(string message) : Exception(message);
