using Regatta.Core;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Watches;

// Handles watches of staged tables. Each ring has its own copy of a staged table, called a ring table, and events must come from the copy
// for this site's ring. A watch that began on the staged table itself is moved to that copy without the client noticing.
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

    /// <summary>If true, the watch is about to move to the new source, such as a ring table, or to end.</summary>
    public bool HasSourceChanged => _ringAlias.GetReadSource(Table) != SourceTable;

    /// <summary>
    /// Whether the watch must wait for the copy of the staged table that this site's ring reads. This happens when the watch starts at a
    /// revision of that copy, and this node does not serve the copy yet.
    /// </summary>
    public bool IsAwaitingRing => SourceTable == Table && !SourceTable.Group.Reader.RevisionScheme.CanWatchFrom(Start.Revision)
        && _ringAlias.MayRedirectToRing(Table) && _ringAlias.Resolve(Table) is { } choice
        && (choice.RingTable is not null || choice.IsAwaitingRing(Start.Revision) || choice.IsAwaitingRing(Start.Revision - 1));

    /// <summary>
    /// Like <see cref="Watch.Next"/>, but also moves the watch to its ring table when needed. Only the stream's sending loop calls this.
    /// </summary>
    /// <param name="barrier">
    /// The revision of the stream's pending <see cref="WatchProgressBarrier"/>, if any. The watch does not switch tables while one is
    /// pending.
    /// </param>
    public WatchItem? Next(long? barrier)
    {
        ServedTable currentSource = _ringAlias.GetReadSource(Table);
        if (SourceTable != currentSource && SourceTable != Table)
            return OtherRingEnd;
        if (SourceTable != currentSource && barrier is null)
            return RecordReported(DrainAndSwitch(currentSource));

        WatchItem? item = Watch.Next(barrier ?? long.MaxValue);
        // Check this after reading the item, because the table might have become staged during the read.
        StagedRevisionScheme staging = SourceTable.Group.Reader.RevisionScheme;
        if (!staging.CanWatchFrom(Start.Revision))
        {
            if (IsAwaitingRing && barrier is null && item is not WatchItem.Ended { Reason: WatchEndReason.Replaced })
                return null;
            return OtherRingEnd;
        }

        return RecordReported(
            SourceTable != Table && RevisionOf(item) is { } revision ? ClampRevision(item, staging.ToClientRevision(revision)) : item);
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
            (_reportedRevision, _isMidRevision) =
                (Math.Max(_reportedRevision, revision), item is WatchItem.Events { IsRevisionComplete: false });
        if (item is WatchItem.Progress)
            _isProgressPending = false;
        return item;
    }

    /// <summary>
    /// Moves the watch from a staged table to a ring's copy of it without losing events. Each call returns more of the staged table's
    /// events, up to the revision at which the copy was made. Once none remain, the watch moves.
    /// </summary>
    private WatchItem? DrainAndSwitch(ServedTable ring)
    {
        StagedRevisionScheme staging = ring.Group.Reader.RevisionScheme;
        long sentRevision = _reportedRevision;
        if (sentRevision <= staging.RingForkRevision && SourceTable.Group.Reader.RevisionScheme.CanWatchFrom(Start.Revision))
        {
            // Request progress to learn the watch's position: a watch without events can be far past the last revision it sent.
            Watch.RequestProgress();
            WatchItem? item = ClampRevision(Watch.Next(maxRevision: staging.RingForkRevision), staging.RingForkRevision);
            if (item is not WatchItem.Progress progress)
                return item;
            sentRevision = Math.Max(sentRevision, progress.Revision);
        }

        WatchStart start = sentRevision < Start.Revision ? Start : new WatchStart(sentRevision + 1, EventsToSkip: 0, Chain: null);
        if (!staging.CanWatchFrom(start.Revision))
            return OtherRingEnd;
        SwitchSource(ring, start);
        return null;
    }

    private void SwitchSource(ServedTable ring, WatchStart start)
    {
        lock (_gate)
        {
            if (_isClosed)
                return;
            Watch.Close();
            (SourceTable, Start) = (ring, start);
            Watch = Open();
            if (_isProgressPending || _isMidRevision)
                Watch.RequestProgress();
            Watch.Start();
        }
    }

    private Watch Open()
    {
        // A ring's copy of a staged table begins with an extra revision that changes no key. Skip that revision, because it might already
        // have been compacted from the changelog.
        long next = SourceTable.Group.Reader.RevisionScheme.ToStoredRevision(Start.Revision - 1) + 1;
        return _getTableWatches(SourceTable)
            .Watch(Request.Keys, next == Start.Revision ? Start : new(next, EventsToSkip: 0, Chain: null), _ => Wake());
    }
}
