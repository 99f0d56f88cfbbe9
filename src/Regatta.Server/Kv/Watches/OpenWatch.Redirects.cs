using Regatta.Core;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Watches;

// Handles watches of tables with a ReadRedirect, whose events must come from the redirect's target. A watch that began on the table itself
// is moved to the target without the client noticing. The stored revision scheme of each table says which revisions belong to it.
internal sealed partial class OpenWatch
{
    private static readonly WatchItem.Ended OtherRingEnd = new(new WatchEndReason.OtherRing());

    /// <summary>The highest revision reported to the client. Initially the revision just before the watch's start.</summary>
    private long _reportedRevision;

    /// <summary>
    /// The highest revision that had been reported to the client before the latest events were read. If those events cannot be sent,
    /// <see cref="_reportedRevision"/> is reset to this value.
    /// </summary>
    private long _previousReportedRevision;

    private volatile bool _isProgressPending;

    private bool _isMidRevision;

    /// <summary>If true, the watch is about to move to the new source, or to end.</summary>
    public bool HasSourceChanged => _sources.GetReadSource(Table) != SourceTable;

    /// <summary>Whether the watch starts at a revision of the redirect's target, and must wait until this node serves that table.</summary>
    public bool IsAwaitingTarget
    {
        get
        {
            if (SourceTable != Table || Table.Group.Reader.RevisionScheme.CanWatchFrom(Start.Revision))
                return false;
            return _sources.ShouldWatchAwaitTarget(Table, Start.Revision);
        }
    }

    /// <summary>
    /// Like <see cref="Watch.Next"/>, but also moves the watch to the target when needed. Only the stream's sending loop calls this.
    /// </summary>
    /// <param name="barrier">
    /// The revision of the stream's pending <see cref="WatchProgressBarrier"/>, if any. The watch does not switch tables while one is
    /// pending.
    /// </param>
    public WatchItem? Next(long? barrier)
    {
        ServedTable currentSource = _sources.GetReadSource(Table);
        if (SourceTable != currentSource && SourceTable != Table)
            return OtherRingEnd;
        if (SourceTable != currentSource && barrier is null)
            return RecordReported(DrainAndSwitch(currentSource));

        WatchItem? item = Watch.Next(barrier ?? long.MaxValue);
        // Check this after reading the item, because the table might have become staged during the read.
        StagedRevisionScheme staging = SourceTable.Group.Reader.RevisionScheme;
        if (!staging.CanWatchFrom(Start.Revision))
        {
            if (IsAwaitingTarget && barrier is null && item is not WatchItem.Ended { Reason: WatchEndReason.Replaced })
                return null;
            return OtherRingEnd;
        }

        if (SourceTable != Table && RevisionOf(item) is { } revision)
            item = ClampRevision(item, staging.ToClientRevision(revision));
        return RecordReported(item);
    }

    private static long? RevisionOf(WatchItem? item) => (item as WatchItem.Events)?.Revision ?? (item as WatchItem.Progress)?.Revision;

    /// <param name="item">Must contain no events after the revision.</param>
    private static WatchItem? ClampRevision(WatchItem? item, long revision) => item switch
    {
        WatchItem.Events events when events.Revision > revision =>
            events with { Revision = revision, IsRevisionComplete = true, Chain = null },
        WatchItem.Progress progress when progress.Revision > revision => new WatchItem.Progress(revision, Chain: null),
        _ => item,
    };

    private WatchItem? RecordReported(WatchItem? item)
    {
        _previousReportedRevision = _reportedRevision;
        if (RevisionOf(item) is { } revision)
        {
            _reportedRevision = Math.Max(_reportedRevision, revision);
            _isMidRevision = item is WatchItem.Events { IsRevisionComplete: false };
        }

        if (item is WatchItem.Progress)
            _isProgressPending = false;
        return item;
    }

    /// <summary>
    /// Moves the watch from the table to the target, a copy of it, without losing events. Each call returns more of the table's events, up
    /// to the revision at which the copy was made. Once none remain, the watch moves.
    /// </summary>
    private WatchItem? DrainAndSwitch(ServedTable target)
    {
        StagedRevisionScheme staging = target.Group.Reader.RevisionScheme;
        long sentRevision = _reportedRevision;
        if (sentRevision <= staging.RingForkRevision && SourceTable.Group.Reader.RevisionScheme.CanWatchFrom(Start.Revision))
        {
            // Request progress to learn the watch's position: a watch without events can be far past the last revision it sent.
            // Each request wakes the watch, so asking again while it waits for a scan would spin.
            if (!Watch.IsProgressDue)
                Watch.RequestProgress();
            WatchItem? item = ClampRevision(Watch.Next(maxRevision: staging.RingForkRevision), staging.RingForkRevision);
            if (item is not WatchItem.Progress progress)
                return item;
            sentRevision = Math.Max(sentRevision, progress.Revision);
        }

        WatchStart start = sentRevision < Start.Revision ? Start : new WatchStart(sentRevision + 1, EventsToSkip: 0, Chain: null);
        if (!staging.CanWatchFrom(start.Revision))
            return OtherRingEnd;
        SwitchSource(target, start);
        return null;
    }

    private void SwitchSource(ServedTable target, WatchStart start)
    {
        lock (_gate)
        {
            if (_isClosed)
                return;
            Watch.Close();
            (SourceTable, Start) = (target, start);
            Watch = Open();
            if (_isProgressPending || _isMidRevision)
                Watch.RequestProgress();
            Watch.Start();
        }
    }

    private Watch Open()
    {
        // A redirect's target begins with an extra revision that changes no key. Skip that revision, because it might already have been
        // compacted from the changelog.
        long next = SourceTable.Group.Reader.RevisionScheme.ToStoredRevision(Start.Revision - 1) + 1;
        return _getTableWatches(SourceTable)
            .Watch(Request.Keys, next == Start.Revision ? Start : new(next, EventsToSkip: 0, Chain: null), _ => Wake());
    }
}
