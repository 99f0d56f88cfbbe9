using Regatta.Core;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Watches;

// Handles watches of staged tables. Each ring has its own copy of a staged table, called a ring table, and events must come from the copy
// for this site's ring. A watch that began on the staged table itself is moved to that copy without the client noticing.
internal sealed partial class OpenWatch
{
    private static readonly WatchItem.Ended OtherRing = new(new WatchEnd.OtherRing());

    /// <summary>The highest revision reported to the client. Initially the revision just before the watch's start.</summary>
    private long _told;

    /// <summary>
    /// The highest revision that had been reported to the client before the latest events were read. If those events cannot be sent,
    /// <see cref="_told"/> is reset to this value.
    /// </summary>
    private long _toldBefore;

    /// <summary>Whether the client is waiting for a progress notification.</summary>
    private volatile bool _owesProgress;

    /// <summary>Whether the last batch of events ended in the middle of a revision, so that the client expects more.</summary>
    private bool _isInRevision;

    /// <summary>
    /// Whether this site's reads have switched to another table, such as a new ring table. If so, the watch is about to move there or end.
    /// </summary>
    public bool IsLeaving => _alias.Serving(Table) != Source;

    /// <summary>
    /// Whether the watch must wait for the copy of the staged table that this site's ring reads. This happens when the watch starts at a
    /// revision of that copy, and this node does not serve the copy yet.
    /// </summary>
    public bool AwaitsRing => Source == Table && !Source.Group.Reader.Staging.CanWatchFrom(Start.Revision)
        && _alias.MayGetRing(Table) && _alias.Resolve(Table) is { } choice
        && (choice.Ring is not null || choice.Awaits(Start.Revision) || choice.Awaits(Start.Revision - 1));

    /// <summary>
    /// Like <see cref="Watch.Next"/>, but also moves the watch to its ring table when needed. Only the stream's sending loop calls this.
    /// </summary>
    /// <param name="barrier">
    /// The revision of the stream's pending <see cref="ProgressBarrier"/>, if any. The watch does not switch tables while one is pending.
    /// </param>
    public WatchItem? Next(long? barrier)
    {
        ServedTable serving = _alias.Serving(Table);
        if (Source != serving && Source != Table)
            return OtherRing;
        if (Source != serving && barrier is null)
            return Note(Drain(serving));

        WatchItem? item = Watch.Next(barrier ?? long.MaxValue);
        // Check this after reading the item, because the table might have become staged during the read.
        Staging staging = Source.Group.Reader.Staging;
        if (!staging.CanWatchFrom(Start.Revision))
            return AwaitsRing && barrier is null && item is not WatchItem.Ended { End: WatchEnd.Replaced } ? null : OtherRing;
        return Note(Source != Table && RevisionOf(item) is { } revision ? UpTo(item, staging.Shown(revision)) : item);
    }

    private static long? RevisionOf(WatchItem? item) => (item as WatchItem.Events)?.Revision ?? (item as WatchItem.Progress)?.Revision;

    /// <summary>Lowers the revision of an event batch or progress notification to <c>revision</c>, if it is higher.</summary>
    /// <param name="item">The batch or notification. It must contain no events after that revision.</param>
    private static WatchItem? UpTo(WatchItem? item, long revision) => item switch
    {
        WatchItem.Events events when events.Revision > revision => events with { Revision = revision, IsComplete = true, Chain = null },
        WatchItem.Progress progress when progress.Revision > revision => new WatchItem.Progress(revision, Chain: null),
        _ => item,
    };

    private WatchItem? Note(WatchItem? item)
    {
        _toldBefore = _told;
        if (RevisionOf(item) is { } revision)
            (_told, _isInRevision) = (Math.Max(_told, revision), item is WatchItem.Events { IsComplete: false });
        if (item is WatchItem.Progress)
            _owesProgress = false;
        return item;
    }

    /// <summary>
    /// Moves the watch from a staged table to a ring's copy of it without losing events. Each call returns more of the staged table's
    /// events, up to the revision at which the copy was made. Once none remain, the watch moves.
    /// </summary>
    private WatchItem? Drain(ServedTable ring)
    {
        Staging staging = ring.Group.Reader.Staging;
        long sent = _told;
        if (sent <= staging.Fork && Source.Group.Reader.Staging.CanWatchFrom(Start.Revision))
        {
            // Request progress to learn the watch's position: a watch without events can be far past the last revision it sent.
            Watch.AskForProgress();
            WatchItem? item = UpTo(Watch.Next(until: staging.Fork), staging.Fork);
            if (item is not WatchItem.Progress reached)
                return item;
            sent = Math.Max(sent, reached.Revision);
        }

        WatchStart start = sent < Start.Revision ? Start : new WatchStart(sent + 1, Skip: 0, Chain: null);
        if (!staging.CanWatchFrom(start.Revision))
            return OtherRing;
        Move(ring, start);
        return null;
    }

    private void Move(ServedTable ring, WatchStart start)
    {
        lock (_gate)
        {
            if (_isClosed)
                return;
            Watch.Close();
            (Source, Start) = (ring, start);
            Watch = Open();
            if (_owesProgress || _isInRevision)
                Watch.AskForProgress();
            Watch.Start();
        }
    }

    private Watch Open()
    {
        // A ring's copy of a staged table begins with an extra revision that changes no key. Skip that revision, because it might already
        // have been compacted from the changelog.
        long next = Source.Group.Reader.Staging.Stored(Start.Revision - 1) + 1;
        return _watchesOf(Source).Watch(Request.Keys, next == Start.Revision ? Start : new(next, Skip: 0, Chain: null), _ => Wake());
    }
}
