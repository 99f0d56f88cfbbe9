using Regatta.Server.Calls;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// Brings all watches of a stream to the same revision, so that a <see cref="WatchMessage.StreamProgress"/> can report it. Later events are
/// held back until the slowest watch has caught up, so that continuous writes cannot delay the report. Used only by the stream's sending
/// loop.
/// </summary>
internal sealed class WatchProgressBarrier
{
    private readonly OpenWatch[] _watches;
    private readonly HashSet<OpenWatch> _laggingWatches;

    private WatchProgressBarrier(OpenWatch[] watches, long revision)
    {
        (_watches, _laggingWatches, Header) = (watches, [.. watches], watches[0].Table.Header(revision));
        foreach (OpenWatch watch in watches)
            watch.Watch.RequestProgress(revision);
    }

    /// <summary>The header to report. Its revision is the table's newest at the time of the progress request.</summary>
    public ReplyHeader Header { get; }

    public bool IsReached => _laggingWatches.Count == 0;

    /// <summary>Asks each watch to catch up to the table's newest revision.</summary>
    /// <returns>Null if no single revision can be reported, for example because the watches are on different tables.</returns>
    public static WatchProgressBarrier? TryBegin(OpenWatch[] watches)
    {
        if (watches is not [var first, ..])
            return null;
        // LastSentRevision can be ahead of LatestHeader, because a revision appears in the changelog just before it becomes the table's
        // current revision.
        long revision = Math.Max(first.LatestHeader.Revision, watches.Max(static watch => watch.LastSentRevision));
        // Report nothing if a watch starts in the future: a client that resumed from the reported revision would get events from before
        // that watch's start.
        if (watches.All(watch => watch.Table.Group == first.Table.Group && watch.SourceTable.Group == first.SourceTable.Group
            && watch.Start.Revision <= revision + 1 && !watch.IsAwaitingTarget))
            return new WatchProgressBarrier(watches, revision);
        return null;
    }

    /// <summary>Records that a watch has sent all its events up to the barrier's revision, or has ended.</summary>
    public void MarkCaughtUp(OpenWatch watch) => _laggingWatches.Remove(watch);

    /// <summary>Resumes the watches, so that they send the events after the barrier's revision.</summary>
    public void ResumeWatches()
    {
        foreach (OpenWatch watch in _watches)
            watch.Watch.Start();
    }
}
