using Regatta.Core;

namespace Regatta.Server.Peers;

/// <summary>Maps a table's revisions to approximate wall-clock times and back, from the times that this node has recorded.</summary>
internal static class RevisionTimes
{
    /// <summary>Returns the highest revision that the table is known to have reached by the given time, or 0 if none is known.</summary>
    public static long RevisionAt(ITableReader table, DateTimeOffset time) =>
        table.RevisionTimes.LastOrDefault(sample => sample.Time <= time).Revision;

    /// <summary>
    /// Returns an upper bound on the time at which a revision was written, accurate to about a minute. Null if the revision was compacted,
    /// or its time has not been recorded yet.
    /// </summary>
    /// <param name="times">The table's recorded pairs of revision and time, in ascending order.</param>
    /// <param name="oldestRevision">Oldest revision in the changelog.</param>
    public static DateTimeOffset? TimeOf(long revision, IReadOnlyList<RevisionTime> times, long oldestRevision)
    {
        if (revision < oldestRevision)
            return null;
        int low = 0;
        int high = times.Count;
        while (low < high)
        {
            int middle = (low + high) / 2;
            if (times[middle].Revision < revision)
                low = middle + 1;
            else
                high = middle;
        }

        return low < times.Count ? times[low].Time : null;
    }
}
