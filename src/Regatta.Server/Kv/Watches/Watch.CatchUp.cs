using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

// Decides what a lagging watch reads. It reads alone while it lags little, or most of the changelog is for it. Otherwise it waits for the
// table's CatchUpScanner, and then reads only the revisions that change its keys.
internal sealed partial class Watch
{
    /// <summary>While this is true, the scanner owns the watch's position. Guarded by the lock.</summary>
    private bool _isAwaitingScan;

    private ScanResult? _scanResult;

    /// <summary>Whether a scan would not help with the next page: it probably has events for this watch, or ends the watch.</summary>
    private bool _readsNextPageAlone;

    /// <summary>Whether <see cref="Next"/> is about to read a page that can be large. The caller should let other work go first.</summary>
    public bool IsCatchingUp
    {
        get
        {
            lock (_gate)
                return !_isSynced && (_readsNextPageAlone || _scanResult is not null);
        }
    }

    /// <summary>Called by the scanner. Wakes the watch.</summary>
    /// <param name="result">Null if the scan could not serve the watch. It then reads alone, and finds the reason.</param>
    internal void EndScan(ScanResult? result)
    {
        lock (_gate)
        {
            _isAwaitingScan = false;
            _scanResult = result;
            _readsNextPageAlone = result is null;
            ScheduleLocked();
        }
    }

    /// <summary>Skips revisions that change none of the watch's keys. Only the owner of the position may call this.</summary>
    /// <param name="previousChain">The hash of the history before the revision. Null only if the changelog has no record to skip.</param>
    /// <returns>False if the table has a history break after the watch's position. It must then read alone.</returns>
    internal bool TrySkipTo(long revision, ChainHash? previousChain)
    {
        if (IsBeforeBreak)
            return false;
        if (revision <= _nextRevision)
            return true;
        lock (_gate)
            (_nextRevision, _previousChain) = (revision, previousChain ?? _previousChain);
        _changelogReader = null;
        return true;
    }

    private bool IsBetweenRevisions => _decoder.IsRevisionComplete && !_isMidRevision;

    /// <summary>Returns the watch's next events if the scan has kept them. They come from a revision that is mostly for others.</summary>
    private WatchItem.Events? TakeScannedEvents()
    {
        while (IsBetweenRevisions && _scanResult?.FindMatch(_nextRevision) is { Events.IsEmpty: false } match)
        {
            // A scan does not know the hash before its first revision, but a watch that starts there can.
            WatchedRevision revision = match.Revision with { PreviousChain = match.Revision.PreviousChain ?? _previousChain };
            if (!TrySkipTo(revision.Number + 1, revision.Chain))
                return null;
            ImmutableArray<WatchEvent> events =
                [.. match.Events.Where(ShouldDeliver).Select(change => change with { RevisionInfo = revision })];
            if (!events.IsEmpty)
                return WatchItem.Events.FromRevisions(events);
        }

        return null;
    }

    /// <returns>The bytes to read from the changelog now, or 0 if the watch has begun to wait for a scan.</returns>
    private int PlanRead()
    {
        if (!IsBetweenRevisions || IsBeforeBreak)
            return ChangelogPageBytes;
        if (_scanResult is { } scan)
        {
            if (scan.FindMatch(_nextRevision) is { } match)
            {
                _ = TrySkipTo(match.Revision.Number, match.Revision.PreviousChain);
                return scan.IsDense ? ChangelogPageBytes : OneRecord;
            }

            _ = TrySkipTo(scan.End.NextRevision, scan.End.PreviousChain);
            _scanResult = null;
        }

        if (_readsNextPageAlone || OpenChangelog().UnreadBytes <= _tableWatches.CatchUp.MaxSoloBytes)
            return ChangelogPageBytes;
        _changelogReader = null;
        lock (_gate)
            _isAwaitingScan = true;
        _tableWatches.Scanner.Add(this);
        return 0;
    }
}
