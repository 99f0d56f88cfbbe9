using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Events;
using Regatta.Storage;

namespace Regatta.Server.Kv.Watches;

// Reads the changelog for a watch that lags, and checks that the records continue the history that the watch has seen.
internal sealed partial class Watch
{
    private const int ChangelogPageBytes = 64 << 10;

    // After reading this many pages without a matching event, a watch yields to the other watches on its stream.
    private const int MaxPagesPerCall = 8;

    // A read of this many bytes returns exactly one record.
    private const int OneRecord = 1;

    /// <summary>Reads the next page of events. Once the watch has caught up, it joins the shared reader.</summary>
    private WatchItem? ReadChangelog(long maxRevision)
    {
        try
        {
            for (int pages = 0; pages < MaxPagesPerCall; pages++)
            {
                bool isPastMaxRevision = _nextRevision > maxRevision && IsBetweenRevisions;
                if (isPastMaxRevision && _isHistoryVerified)
                    return PauseAt(maxRevision);
                if (TakeScannedEvents() is { } scanned)
                {
                    Schedule();
                    return scanned;
                }

                int maxBytes = PlanRead();
                if (maxBytes == 0)
                    return null;
                ChangelogRead page = OpenChangelog().Read(maxBytes);
                // Check for a history break after the read, because the read itself might have crossed one.
                if (IsBeforeBreak && IsEndedBy(page))
                    return EndWith(new WatchEndReason.Compacted(_tableWatches.HistoryBreakRevision));
                switch (page)
                {
                    case ChangelogRead.Records { Items: [var first, ..] } when !_decoder.ContinuesHistory(first):
                        return EndWith(HistoryMismatch());
                    case ChangelogRead.Records { Items: [var first, ..] } when BeginsRevisionAfter(first, maxRevision):
                        _changelogReader = null;
                        return PauseAt(maxRevision);
                    case ChangelogRead.Records { Items: var records } when DecodeEvents(records, maxBytes, maxRevision) is { } events:
                        // Try to switch from reading the changelog to having TableWatches push the events. Do not wait for the end of the
                        // changelog, because under steady writes the watch might never reach it.
                        if (_decoder.IsRevisionComplete
                            && _tableWatches.TryRejoin(this, new WatchPosition(_nextRevision, _previousChain, _isHistoryVerified)))
                            _changelogReader = null;
                        Schedule();
                        return events;
                    // The previous message told the client that more events of its revision could follow, but none of the rest matched the
                    // watched keys. Send a progress notification to mark the revision as complete.
                    case ChangelogRead.Records when _isMidRevision && _nextRevision > _lastBatchEnd.Revision:
                        _isMidRevision = false;
                        Schedule();
                        return new WatchItem.Progress(_nextRevision - 1, _previousChain);
                    case ChangelogRead.Compacted compacted:
                        return EndWith(new WatchEndReason.Compacted(compacted.OldestRevision));
                    case ChangelogRead.CaughtUp when IsFromOtherHistory():
                        return EndWith(HistoryMismatch());
                    case ChangelogRead.CaughtUp:
                        WatchJoinResult result =
                            _tableWatches.JoinSharedReader(this, new WatchPosition(_nextRevision, _previousChain, _isHistoryVerified));
                        if (result == WatchJoinResult.OtherHistory)
                            return EndWith(HistoryMismatch());
                        if (result == WatchJoinResult.Behind)
                            break;
                        _changelogReader = null;
                        return null;
                }
            }

            Schedule();
            return null;
        }
        catch (TableClosedException)
        {
            return EndWith(new WatchEndReason.Replaced());
        }
        catch (Exception e) when (e is StorageException or InvalidDataException)
        {
            return EndWith(new WatchEndReason.Failed(e));
        }
    }

    /// <summary>Checks the client's hash if no record follows it yet. The next record would show the same, but might never come.</summary>
    private bool IsFromOtherHistory()
    {
        long revision = _nextRevision - 1;
        if (_isHistoryVerified || _previousChain is not { } chain)
            return false;
        return _tableWatches.HasReached(revision) && _tableWatches.IsInHistory(revision, chain) == false;
    }

    private IChangeReader OpenChangelog()
    {
        if (_changelogReader is null)
        {
            _changelogReader = _tableWatches.OpenChanges(_nextRevision);
            _decoder = new RevisionEventDecoder(_previousChain);
        }

        return _changelogReader;
    }

    /// <summary>
    /// If the hash matched earlier, the table's state has since been replaced. Otherwise the client resumed with a hash from a different
    /// history.
    /// </summary>
    private WatchEndReason HistoryMismatch() => _isHistoryVerified ? new WatchEndReason.Replaced() : new WatchEndReason.OtherHistory();

    private static bool BeginsRevisionAfter(in StoredChange record, long revision) => record.Revision > revision && record.Part == 0;

    private WatchItem.Events? DecodeEvents(ImmutableArray<StoredChange> records, int maxBytes, long maxRevision)
    {
        List<WatchEvent> decoded = [];
        foreach (StoredChange record in records)
        {
            if (BeginsRevisionAfter(record, maxRevision))
            {
                // A new reader will read the rest of the page again.
                _changelogReader = null;
                break;
            }

            _decoder.Decode(record, decoded);
        }

        _isHistoryVerified = true;
        if (_decoder.IsRevisionComplete)
            (_nextRevision, _previousChain) = (_decoder.Revision + 1, _decoder.Chain);
        ImmutableArray<WatchEvent> matching = [.. decoded.Where(ShouldDeliver)];
        if (maxBytes != OneRecord)
            _readsNextPageAlone = !matching.IsEmpty && matching.Length * ScanResult.DenseRatio >= decoded.Count;
        // Copy a small part of a large record, or the events would keep all of it in memory.
        if (records[0].Record.Length is > ChangelogPageBytes and var length
            && matching.Sum(static change => (long)change.MemoryBytes) < length / 2)
            matching = [.. matching.Select(static change => change with { Key = change.Key.ToArray(), Value = change.Value.ToArray() })];
        return matching.IsEmpty ? null : new WatchItem.Events(matching, _decoder.Revision, _decoder.IsRevisionComplete, _decoder.Chain);
    }
}
