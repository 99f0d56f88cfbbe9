using Regatta.Core;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>
/// One scan of a <see cref="CatchUpScanner"/>. A watch joins it when it reaches that watch's position. In the end, each watch has been
/// woken, has joined the table's shared reader, or is in <see cref="Unserved"/> or <see cref="Advanced"/>. Not thread-safe.
/// </summary>
internal sealed class ChangelogScan
{
    private const int PageBytes = 256 << 10;

    private readonly TableWatches _table;
    private readonly List<Watch> _watches;
    private readonly long _start;
    private readonly CatchUpOptions _options;

    /// <summary>The watches that have not joined, and have not been woken.</summary>
    private readonly HashSet<Watch> _unserved;

    /// <summary>Those of them that this scan can reach, by position.</summary>
    private readonly Queue<Watch> _ahead;

    private readonly SubscriptionIndex<ScanGroup> _groups = new();
    private readonly List<ScanGroup> _matchingGroups = [];
    private readonly List<ScanGroup> _groupsWithEvents = [];
    private readonly List<WatchEvent> _events = [];
    private readonly RevisionEventDecoder _decoder = new(null);
    private IChangeReader? _reader;
    private long _bytesRead;
    private long _revisionBytes;

    /// <param name="watches">Oldest first.</param>
    /// <param name="start">The position of one of the watches.</param>
    public ChangelogScan(TableWatches table, List<Watch> watches, long start, CatchUpOptions options)
    {
        _table = table;
        _watches = watches;
        _start = start;
        _options = options;
        _unserved = [.. watches];
        _ahead = new Queue<Watch>(watches.Where(watch => watch.NextRevision >= start).OrderBy(static watch => watch.NextRevision));
    }

    /// <summary>The watches whose position the scan has not reached, oldest first.</summary>
    public IEnumerable<Watch> Unserved => _watches.Where(_unserved.Contains);

    /// <summary>The watches that had no match, and need another scan from the end of this one.</summary>
    public List<Watch> Advanced { get; } = [];

    public bool HasReachedEnd { get; private set; }

    private WatchPosition Position => new(_decoder.Revision + 1, _decoder.Chain, IsHistoryVerified: true);

    /// <returns>False if the scan has ended.</returns>
    /// <exception cref="Exception">The changelog cannot be read. The caller must call <see cref="Abort"/>.</exception>
    public bool ReadPage()
    {
        _reader ??= _table.OpenChanges(_start);
        switch (_reader.Read(PageBytes))
        {
            case ChangelogRead.Records { Items: var records }:
                foreach (StoredChange record in records)
                {
                    Decode(record);
                    if (!_decoder.IsRevisionComplete || !IsDone)
                        continue;
                    FinishAll();
                    return false;
                }

                return true;
            case ChangelogRead.Compacted compacted:
                WakeJoined();
                WakeAheadBefore(compacted.OldestRevision);
                return false;
            default:
                HasReachedEnd = true;
                FinishAll();
                WakeAheadBefore(long.MaxValue);
                return false;
        }
    }

    /// <summary>Wakes every watch without a result.</summary>
    public void Abort()
    {
        WakeJoined();
        foreach (Watch watch in Unserved)
            watch.EndScan(result: null);
        _unserved.Clear();
    }

    private bool IsDone => _groups.IsEmpty || _bytesRead >= _options.MaxScanBytes;

    private void Decode(in StoredChange record)
    {
        if (_decoder.IsRevisionComplete)
            JoinReached(record);
        _bytesRead += record.Record.Length;
        _decoder.Decode(record, _events);
        foreach (WatchEvent change in _events)
            RecordMatches(change);
        _events.Clear();
        if (!_decoder.IsRevisionComplete)
            return;
        foreach (ScanGroup group in _groupsWithEvents)
        {
            group.EndRevision(_revisionBytes);
            if (group.IsFull || group.Matches.Count == _options.MaxMatches)
                Finish(group);
        }

        _groupsWithEvents.Clear();
        _revisionBytes = 0;
    }

    /// <param name="first">The first record of a revision.</param>
    private void JoinReached(in StoredChange first)
    {
        while (_ahead.TryPeek(out Watch? watch) && watch.NextRevision <= first.Revision)
        {
            _unserved.Remove(_ahead.Dequeue());
            if (!watch.IsContinuedBy(first))
            {
                watch.EndScan(result: null);
                continue;
            }

            if (_groups.Find(watch.Subscription) is not { } group)
                _groups.Add(watch.Subscription, group = new ScanGroup(watch.Subscription));
            group.Members.Enqueue((watch, group.Matches.Count));
        }
    }

    private void RecordMatches(in WatchEvent change)
    {
        _revisionBytes += change.MemoryBytes;
        _groups.FindMatching(change, _matchingGroups);
        foreach (ScanGroup group in _matchingGroups)
        {
            if (group.Collect(change))
                _groupsWithEvents.Add(group);
        }

        _matchingGroups.Clear();
    }

    private void FinishAll()
    {
        foreach (ScanGroup group in _groups.Values.ToArray())
            Finish(group);
    }

    private void Finish(ScanGroup group)
    {
        while (group.Members.TryPeek(out (Watch Watch, int FirstMatch) member))
        {
            if (member.FirstMatch < group.Matches.Count)
                member.Watch.EndScan(new ScanResult(group.Matches, member.FirstMatch, Position));
            else
                Advance(member.Watch);
            // Only now, so that Abort wakes the watch if the table was closed.
            group.Members.Dequeue();
        }

        _groups.Remove(group.Subscription);
    }

    /// <summary>
    /// Moves a watch without matches to the end of the scan. It joins the shared reader from here, because under steady writes it would lag
    /// again before its stream had a turn.
    /// </summary>
    private void Advance(Watch watch)
    {
        if (!watch.TrySkipTo(Position.NextRevision, Position.PreviousChain))
        {
            watch.EndScan(result: null);
            return;
        }

        WatchJoinResult result = HasReachedEnd ? _table.JoinSharedReader(watch, Position) : WatchJoinResult.Behind;
        if (result == WatchJoinResult.Behind)
            Advanced.Add(watch);
        else if (result == WatchJoinResult.OtherHistory)
            watch.EndScan(result: null);
    }

    private void WakeJoined()
    {
        foreach ((Watch watch, _) in _groups.Values.SelectMany(static group => group.Members))
            watch.EndScan(result: null);
        _groups.Clear();
    }

    private void WakeAheadBefore(long revision)
    {
        while (_ahead.TryPeek(out Watch? watch) && watch.NextRevision < revision)
        {
            _unserved.Remove(_ahead.Dequeue());
            watch.EndScan(result: null);
        }
    }
}
