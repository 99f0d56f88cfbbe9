using Regatta.Core;
using Regatta.Replication.Watch;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Watches;

// Keeps a watch of a staged table in this site's ring. A watch that began in the staged table moves there, unnoticed by its client.
internal sealed partial class OpenWatch
{
    private static readonly WatchItem.Ended OtherRing = new(new WatchEnd.OtherRing());

    /// <summary>The highest revision that the client has been told, or has named itself.</summary>
    private long _told;

    /// <summary>The value of <see cref="_told"/> before the last item, which may have to be sent again.</summary>
    private long _toldBefore;

    /// <summary>The client waits for a progress notification.</summary>
    private volatile bool _owesProgress;

    /// <summary>The last item announced more events of its revision.</summary>
    private bool _isInRevision;

    /// <summary>The watch moves or ends within its next turns.</summary>
    public bool IsLeaving => _alias.Serving(Table) != Source;

    /// <summary>The watch starts at a revision of the ring, which this node does not have yet.</summary>
    public bool AwaitsRing => Source == Table && !Source.Group.Reader.Staging.CanWatchFrom(Start.Revision)
        && _alias.MayGetRing(Table) && _alias.Resolve(Table) is { } choice
        && (choice.Ring is not null || choice.Awaits(Start.Revision) || choice.Awaits(Start.Revision - 1));

    /// <summary>As <see cref="Watch.Next"/>. For the stream's sending loop.</summary>
    /// <param name="barrier">The revision of the stream's <see cref="ProgressBarrier"/>. A watch does not move while there is one.</param>
    public WatchItem? Next(long? barrier)
    {
        ServedTable serving = _alias.Serving(Table);
        if (Source != serving && Source != Table)
            return OtherRing;
        if (Source != serving && barrier is null)
            return Note(Drain(serving));

        WatchItem? item = Watch.Next(barrier ?? long.MaxValue);
        // After the read: the table may have been staged meanwhile.
        Staging staging = Source.Group.Reader.Staging;
        if (!staging.CanWatchFrom(Start.Revision))
            return AwaitsRing && barrier is null && item is not WatchItem.Ended { End: WatchEnd.Replaced } ? null : OtherRing;
        return Note(Source != Table && RevisionOf(item) is { } revision ? UpTo(item, staging.Shown(revision)) : item);
    }

    private static long? RevisionOf(WatchItem? item) => (item as WatchItem.Events)?.Revision ?? (item as WatchItem.Progress)?.Revision;

    /// <param name="item">Has no events after the revision.</param>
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

    /// <summary>Sends the events that the staged table shares with the ring, and then moves the watch.</summary>
    private WatchItem? Drain(ServedTable ring)
    {
        Staging staging = ring.Group.Reader.Staging;
        long sent = _told;
        if (sent <= staging.Fork && Source.Group.Reader.Staging.CanWatchFrom(Start.Revision))
        {
            // Only the table knows how far an idle watch has come.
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
        // The ring's first revision has no events, and may have left the changelog.
        long next = Source.Group.Reader.Staging.Stored(Start.Revision - 1) + 1;
        return _watchesOf(Source).Watch(Request.Keys, next == Start.Revision ? Start : new(next, Skip: 0, Chain: null), _ => Wake());
    }
}
