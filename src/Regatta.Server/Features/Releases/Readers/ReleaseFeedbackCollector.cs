using System.Collections.Concurrent;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Redirects;
using Regatta.Server.Kv;
using Regatta.Server.Options;
using Regatta.Storage;

namespace Regatta.Server.Features.Releases.Readers;

/// <summary>
/// Records, in memory, how the clients that read or watch a table on this node react to a release. Thread-safe, with a lock per table.
/// </summary>
/// <remarks>
/// Every method checks for a new release before it records anything else. Otherwise, a watcher that crashes as soon as a release arrives
/// would seem to have disconnected before the release. Watchers of ordinary tables are tracked too, because a table can become staged while
/// they watch it.
/// </remarks>
internal sealed class ReleaseFeedbackCollector(
    ServedTables served, StagedTables staged, RingAlias alias, ServerOptions options, TimeProvider time) : IReadObserver
{
    // While no release is in progress, track at most this many reads per second on each connection. Tracking every read would cost a busy
    // client about a fifth of its throughput.
    private const int MaxTrackedIdleReadsPerSecond = 200;

    private readonly ConcurrentDictionary<string, TableTrackerEntry> _tables = new(StringComparer.Ordinal);

    private TimeSpan Now => time.GetElapsedTime(0);

    public WatchClosedHandler? OnWatchOpened(Call call, string table, KeyRange keys, bool hasContent)
    {
        if (call.IsMonitoringTool || TrackWatch(call, table, keys, hasContent) is not { } reader)
            return null;
        return byServer => OnWatchClosed(call, table, reader, byServer);
    }

    /// <summary>Records which key ranges a client has read from a staged table, and whether it saw the current release.</summary>
    public void OnRedirectedRead(Call call, string table, Query query, in ReadResult result)
    {
        // Record at most MaxTrackedIdleReadsPerSecond per second, unless a release is in progress. We check that flag without the lock, so
        // we might miss a read just as a release begins. This is harmless, because recording resumes within a second.
        bool isOverLimit = call.StagedReadRate.RecordRead(Now) > MaxTrackedIdleReadsPerSecond
            && _tables.GetValueOrDefault(table)?.Tracker.Liveness.IsReleaseInProgress != true;
        if (isOverLimit || call.IsMonitoringTool || call.IsLongPoll || call.IsFromSite)
            return;
        long revision = query.Revision > 0 ? query.Revision : result.Header.Revision;
        foreach (KeyRange keys in GetReadRanges(query, result))
        {
            ReaderId reader = GetReaderId(call, keys);
            using (LockReaders(table, out TableFeedbackTracker readers))
                readers.Liveness.RecordRead(reader, readers.ShowsRelease(revision), Now, call.Disconnected);
        }
    }

    /// <inheritdoc cref="TableFeedbackTracker.RecordAck"/>
    public AcknowledgeResponse RecordAck(string table, long revision, ReleaseAck ack)
    {
        if (ack.RejectionReason is not null)
            LoadChanges(table);
        using (LockReaders(table, out TableFeedbackTracker readers))
            return readers.RecordAck(revision, ack with { Since = Now });
    }

    public List<TableFeedback> CreateReport()
    {
        List<TableFeedback> report = [];
        foreach (string table in staged.All.Select(static table => table.Name).Union(_tables.Keys))
        {
            LoadChanges(table);
            using (LockReaders(table, out TableFeedbackTracker readers))
            {
                if (readers.CreateReport(Now) is { } feedback)
                    report.Add(feedback);
                else if (readers.Liveness.IsEmpty)
                    _tables.TryRemove(table, out _);
            }
        }

        return report;
    }

    /// <returns>Null if the watch is not tracked.</returns>
    private ReaderId? TrackWatch(Call call, string table, KeyRange keys, bool hasContent)
    {
        ReaderId reader = GetReaderId(call, keys);
        using (LockReaders(table, out TableFeedbackTracker readers))
        {
            if (call.IsLongPoll)
                return readers.Liveness.OnLongPollOpened(reader, Now, call.Disconnected);
            readers.Liveness.OnWatchOpened(reader, hasContent, Now);
            return reader;
        }
    }

    private void OnWatchClosed(Call call, string table, ReaderId reader, bool byServer)
    {
        WatchCloseReason reason = GetCloseReason(call, byServer);
        using (LockReaders(table, out TableFeedbackTracker readers))
            readers.Liveness.OnWatchClosed(reader, reason, Now);
    }

    private static WatchCloseReason GetCloseReason(Call call, bool byServer)
    {
        if (byServer)
            return WatchCloseReason.ByServer;
        return call.Cancellation.IsCancellationRequested ? WatchCloseReason.Abandoned : WatchCloseReason.Completed;
    }

    private static ReaderId GetReaderId(Call call, KeyRange keys) =>
        new(call.PeerAddress, ReleaseAck.SanitizeName(call.ApplicationName), KeySpan.From(keys));

    /// <summary>Returns the key ranges whose values a query has read. Count-only and keys-only reads are excluded.</summary>
    private static KeyRange[] GetReadRanges(Query query, in ReadResult result) => query switch
    {
        Query.Paged { Range: { KeysOnly: false, CountOnly: false } range } =>
            ReturnedRanges(range.Keys, range.Limit, isInKeyOrder: true, result.Page),
        Query.Sorted { EtcdRange: var selection } => ReturnedRanges(selection, result.Page),
        Query.Transaction { Command: var txn } =>
            [.. (result.Txn!.Succeeded ? txn.Success : txn.Failure).Zip(result.Txn.Responses, ReturnedRanges)
                .SelectMany(static keys => keys)],
        _ => [],
    };

    private static KeyRange[] ReturnedRanges(TxnOp operation, TxnOpResult result)
    {
        RangePage? page = result is TxnOpResult.Range read ? new(read.Records, read.More, read.Count) : null;
        return operation switch
        {
            TxnOp.Range { KeysOnly: false, CountOnly: false } range => ReturnedRanges(range.Keys, range.Limit, isInKeyOrder: true, page),
            TxnOp.Select select => ReturnedRanges(select.Selection, page),
            _ => [],
        };
    }

    private static KeyRange[] ReturnedRanges(EtcdRangeQuery read, RangePage? page) =>
        read.KeysOnly || read.CountOnly ? [] : ReturnedRanges(read.Keys, read.Limit, read.IsInKeyOrder, page);

    /// <summary>
    /// Narrows a requested range to the part that was returned before the read's limit was reached. If the result is not in key order, the
    /// returned keys do not form a range, so only the first one counts.
    /// </summary>
    private static KeyRange[] ReturnedRanges(KeyRange keys, long limit, bool isInKeyOrder, RangePage? page)
    {
        if (limit <= 0 || page is not { More: true, Records: [.., var last] })
            return [keys];
        if (isInKeyOrder)
            return [KeyRange.Interval(keys.Start, (byte[])[.. last.Key.Span, 0])];
        return [KeyRange.Single(page.Records[0].Key)];
    }

    private static bool IsUnreadable(Exception e) => e is TableClosedException or StorageException or ServerException;

    /// <summary>Also updates the tracker with the table's current release. Dispose the result to unlock it.</summary>
    private Lock.Scope LockReaders(string table, out TableFeedbackTracker readers)
    {
        while (true)
        {
            TableTrackerEntry entry =
                _tables.GetOrAdd(table, static (_, site) => new TableTrackerEntry(new TableFeedbackTracker(site)), options.ClusterName);
            lock (entry.Gate)
            {
                if (_tables.GetValueOrDefault(table) != entry)
                    continue;
                Update(table, entry);
                readers = entry.Tracker;
                return entry.Gate.EnterScope();
            }
        }
    }

    private void Update(string name, TableTrackerEntry entry)
    {
        try
        {
            ServedTable? table = served.Snapshot.Find(name);
            Decision? decision = null;
            if (table is { IsInitialSyncDone: true, Group.Reader.RevisionScheme.IsStaged: true })
                decision = staged.GetDecision(table);
            ServedTable? ring = decision is null ? null : alias.Resolve(table)?.Target;
            (long?, long?, long?) version = (decision?.Mark, ring?.Group.GroupId, ring?.Group.Reader.Revision);
            if (entry.LastAppliedVersion != version)
                entry.Tracker.SetServedRelease(decision, ring?.Name ?? name, ring is null ? null : StagedTables.ReadRingState(ring), Now);
            entry.LastAppliedVersion = version;
        }
        catch (Exception e) when (IsUnreadable(e))
        {
            // The table is being replaced or cannot be read. Keep the last known release state, because clients cannot have read anything
            // newer either.
        }
    }

    /// <summary>The changes can be large, so they are read outside the lock to avoid blocking client calls.</summary>
    private void LoadChanges(string name)
    {
        long? release;
        using (LockReaders(name, out TableFeedbackTracker readers))
            release = readers.ReleaseToLoad;
        if (release is null || served.Snapshot.Find(name) is not { } table)
            return;
        try
        {
            using StagedView view = StagedTables.OpenView(table);
            IReadOnlyList<ValueChange> changes = view.ReadChanges(release.Value);
            using (LockReaders(name, out TableFeedbackTracker readers))
            {
                if (readers.ReleaseToLoad == release && view.ReadDecision()?.FindRelease(release.Value) is not null)
                    readers.SetChanges(changes);
            }
        }
        catch (Exception e) when (IsUnreadable(e))
        {
            // The table is being replaced or cannot be read. The feedback is marked as partial until a later call loads the changes.
        }
    }

    private sealed class TableTrackerEntry(TableFeedbackTracker readers)
    {
        public Lock Gate { get; } = new();

        public TableFeedbackTracker Tracker => readers;

        /// <summary>
        /// Identifies the state from which <see cref="Tracker"/> was last updated, so that redundant updates can be skipped. <c>Mark</c> is
        /// the version of the release state. <c>Group</c> and <c>Revision</c> identify the ring's copy of the table that this site serves.
        /// </summary>
        public (long? Mark, long? Group, long? Revision) LastAppliedVersion { get; set; }
    }
}
