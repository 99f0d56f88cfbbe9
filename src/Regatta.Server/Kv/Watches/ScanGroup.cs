using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>The watches in a <see cref="ChangelogScan"/> that match the same events. They share its matches. Not thread-safe.</summary>
internal sealed class ScanGroup(WatchSubscription subscription)
{
    private readonly List<WatchEvent> _pendingEvents = [];
    private WatchedRevision? _pendingRevision;
    private long _pendingBytes;
    private long _keptBytes;

    public WatchSubscription Subscription => subscription;

    public List<ScanMatch> Matches { get; } = [];

    /// <summary>Each with the index of the first match at or after its position.</summary>
    public Queue<(Watch Watch, int FirstMatch)> Members { get; } = new();

    /// <summary>Whether the events in the matches fill the memory that the watches' queues would have.</summary>
    public bool IsFull => _keptBytes >= MaxBytes;

    private long MaxBytes => WatchGroup.GetMaxQueuedBytes(Members.Count);

    /// <returns>True for the group's first event in a revision. Call <see cref="EndRevision"/> when that revision is complete.</returns>
    public bool Collect(in WatchEvent change)
    {
        bool isFirst = _pendingRevision is null;
        _pendingRevision = change.RevisionInfo;
        _pendingBytes += change.MemoryBytes;
        if (_pendingBytes <= MaxBytes)
            _pendingEvents.Add(change.WithoutLargeBuffer());
        return isFirst;
    }

    /// <summary>Adds a match. It has the events if they are a small part of the revision, which no watch should decode again.</summary>
    /// <param name="revisionBytes">The <see cref="WatchEvent.MemoryBytes"/> of all events of the revision.</param>
    public void EndRevision(long revisionBytes)
    {
        bool keepsEvents = _pendingBytes <= MaxBytes && _pendingBytes * ScanResult.DenseRatio < revisionBytes;
        Matches.Add(new ScanMatch(_pendingRevision!, keepsEvents ? [.. _pendingEvents] : []));
        if (keepsEvents)
            _keptBytes += _pendingBytes;
        _pendingRevision = null;
        _pendingBytes = 0;
        _pendingEvents.Clear();
    }
}
