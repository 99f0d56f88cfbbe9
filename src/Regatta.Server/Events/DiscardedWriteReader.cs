using Regatta.Core;

namespace Regatta.Server.Events;

/// <summary>
/// Lets the operator read surplus writes: those that a site discarded after a change of the leader site, because the new leader site did
/// not have them. They are read from the table's old state, which is kept read-only.
/// </summary>
internal static class DiscardedWriteReader
{
    private const int PageBytes = 256 << 10;

    /// <summary>Returns the first revision, from <paramref name="first"/> on, that has not been compacted out of the changelog.</summary>
    public static long FirstRetainedRevision(ITableReader table, long first)
    {
        ArgumentNullException.ThrowIfNull(table);
        if (table.OpenChanges(first, ChangeParts.WithRemovedKeys).Read(PageBytes) is ChangelogRead.Compacted compacted)
            return compacted.OldestRevision;
        return first;
    }

    /// <summary>
    /// Reads the keys whose latest put lies in an inclusive range of revisions, in key order. These puts are all that is left of revisions
    /// that have been compacted.
    /// </summary>
    public static IEnumerable<WatchEvent> ReadLiveKeys(ITableReader table, long first, long last)
    {
        ArgumentNullException.ThrowIfNull(table);
        if (last < first)
            yield break;
        using ITableView view = table.OpenView();
        using ITableCursor keys = view.Scan(KeyRange.From(default));
        while (keys.MoveNext())
        {
            (long created, long modified, long version) = keys.Header;
            if (modified >= first && modified <= last)
            {
                WatchedRevision revision = new(modified, PreviousChain: null, Chain: default, Origin: null);
                yield return new WatchEvent(
                    revision, IndexInRevision: 0, keys.Key.ToArray(), keys.Value.ToArray(), created, version, PreviousModRevision: 0);
            }
        }
    }

    /// <summary>Reads the changes in an inclusive range of revisions. Skips revisions that were compacted.</summary>
    public static IEnumerable<WatchEvent> Read(ITableReader table, long first, long last)
    {
        ArgumentNullException.ThrowIfNull(table);
        IChangeReader changes = table.OpenChanges(first, ChangeParts.WithRemovedKeys);
        RevisionEventDecoder decoder = new(null);
        List<WatchEvent> events = [];
        while (true)
        {
            switch (changes.Read(PageBytes))
            {
                case ChangelogRead.Compacted compacted:
                    changes = table.OpenChanges(compacted.OldestRevision, ChangeParts.WithRemovedKeys);
                    break;
                case ChangelogRead.Records { Items: var records }:
                    foreach (StoredChange record in records.Where(record => record.Revision <= last))
                        decoder.Decode(record, events);
                    foreach (WatchEvent change in events)
                        yield return change;
                    events.Clear();
                    if (records[^1].Revision > last)
                        yield break;
                    break;
                default:
                    yield break;
            }
        }
    }
}
