using System.Collections.Immutable;
using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>Searches the changelog for all changes to the given key. Not thread-safe.</summary>
/// <param name="from">The first revision to search. If it was compacted, the search starts at the oldest remaining one.</param>
public sealed class KeyHistory(ITableReader table, ReadOnlyMemory<byte> key, long from)
{
    private IChangeReader _changes = table.OpenChanges(from, ChangeParts.All);

    /// <summary>The key's last change in the revision being read, or null if none was found yet.</summary>
    private KeyChange? _last;

    /// <summary>The index of <c>_last</c> among the changes of its revision.</summary>
    private int _position;
    private bool _hasFound;

    /// <summary>The first changelog record of the revision being read. It holds the revision's changes, author and time.</summary>
    private ReadOnlyMemory<byte> _first;

    /// <summary>Searches the next portion of the changelog.</summary>
    /// <param name="found">Receives the key's changes, oldest first, and at most one per revision.</param>
    /// <returns>False if the end of the changelog was reached.</returns>
    /// <exception cref="TableClosedException">The table was closed.</exception>
    public bool Advance(int maxBytes, ICollection<KeyChange> found)
    {
        switch (_changes.Read(maxBytes))
        {
            case ChangelogRead.Compacted compacted:
                _changes = table.OpenChanges(compacted.Oldest, ChangeParts.All);
                return true;
            case ChangelogRead.Records { Items: var records }:
                foreach (StoredChange record in records)
                    Take(record, found);
                return true;
            default:
                Finish(found);
                return false;
        }
    }

    private void Take(in StoredChange record, ICollection<KeyChange> found)
    {
        if (record.Part == 0)
        {
            Finish(found);
            _first = record.Record;
        }

        // Most records do not contain the key, so search the raw bytes before decoding.
        if (record.Record.Span.IndexOf(key.Span) >= 0)
            Find(record, found);
    }

    private void Find(in StoredChange record, ICollection<KeyChange> found)
    {
        if (record.Part == 0)
        {
            ImmutableArray<Change> changes = ChangeCodec.Read(record.Record).Changes;
            for (int position = 0; position < changes.Length; position++)
            {
                if (changes[position] is Change.Put put && IsKey(put.Key))
                    Note(position, record.Revision, new KeyRecord(put.Key, put.HeaderAt(record.Revision), put.Value));
                else if (changes[position] is Change.Delete delete && IsKey(delete.Key))
                    Note(position, record.Revision, null);
            }
        }
        else if (ChangeCodec.IsWanted(record.Part, record.Record.Span, ChangeParts.RemovedKeys))
        {
            RemovedKeys removed = ChangeCodec.ReadRemovedKeys(record.Record);
            // Ignore this range delete if a later operation in the same revision put the key again.
            if ((_last is null || removed.Position > _position) && removed.Keys.Any(one => IsKey(one.Key)))
                Note(removed.Position, record.Revision, null);
        }
        else if (!_hasFound && ChangeCodec.ReadSaved(record.Record).FirstOrDefault(one => IsKey(one.Key)) is { } replaced)
        {
            // The key's previous value was written before the revisions being searched, but the changelog saved a copy when it was
            // replaced. Report that copy. Its author is unknown.
            found.Add(new KeyChange(replaced.Header.ModRevision, replaced, null));
        }
    }

    private void Note(int position, long revision, KeyRecord? record) =>
        (_position, _last) = (position, new KeyChange(revision, record, ChangeCodec.ReadOrigin(_first)));

    private void Finish(ICollection<KeyChange> found)
    {
        if (_last is not null)
        {
            found.Add(_last);
            _hasFound = true;
        }

        _last = null;
    }

    private bool IsKey(ReadOnlyMemory<byte> other) => other.Span.SequenceEqual(key.Span);
}

/// <summary>One entry in a key's history: a put or delete, with its revision and author.</summary>
/// <param name="Record">The key's record after the change, or null if the key was deleted.</param>
/// <param name="Origin">The author and time of the change, or null if they are unknown.</param>
public sealed record KeyChange(long Revision, KeyRecord? Record, CommandOrigin? Origin);
