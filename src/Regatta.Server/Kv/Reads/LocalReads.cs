using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Core.Queries;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Kv.Reads;

/// <summary>Answers reads from this node's replica, once it is as fresh as the read requires. Thread-safe.</summary>
internal sealed class LocalReads(
    ServedTables tables, WriteGate gate, ReadFreshnessGate freshness, ReadScheduler scheduler, SortedReads sorted,
    CallDeadlinePool deadlines, ServerOptions options, TimeProvider time)
{
    // The page size of etcd's streams. It is small because Kubernetes opens one stream for each kind of resource at once.
    private const int EtcdStreamPageBytes = 256 << 10;

    private static readonly ServerError CompactedError =
        new(ErrorKind.Compacted, "the requested revision was compacted; use a newer revision");

    private static readonly ServerError NoPastReadsError = new(
        ErrorKind.Compacted,
        "this node does not have the table as it was at this revision; use a newer revision, or ask another site. "
            + "`regatta kv history KEY -o json` shows the earlier values that this node has");

    // The work that a listing may do without a turn, in the scheduler's units.
    private const int SmallListingUnits = 1_000_000;

    private readonly int _pageBytes = (int)options.PageBytes;
    private readonly RangeStreamQueue _streams = new(options, time);

    public OpenViewLimiter RangeStreamLimiter => _streams.Turns;

    /// <summary>A serializable point read, by far the most common call, needs no snapshot, timer or thread switch.</summary>
    public ValueTask<ReadResult> ReadAsync(Call call, ByteString name, Query query, FreshnessRequirement requirement)
    {
        ServedTable table = tables.GetEvenIfSyncing(name);
        if (requirement.ReplacedGroupId != 0 || !table.IsInitialSyncDone)
            return FindAndReadAsync(call, name, query, requirement);
        if (!IsPointRead(query) || !ReadFreshnessGate.CanReadImmediately(requirement, table))
            return WaitAndReadAsync(call, table, query, requirement);
        bool needsFirstRevision = !query.IsGoCompatible() && table.Group.Reader.Revision == 0;
        if (needsFirstRevision)
            return WaitAndReadAsync(call, table, query, requirement);
        ThrowIfOverLimits(query, table.RequestLimits);
        long timestamp = table.Freshness.FreshAsOf;
        ReadResult result = ReadPoint(table, query);
        return new ValueTask<ReadResult>(result with { Origin = new ReadOrigin(freshness.StalenessSince(timestamp, table)) });
    }

    /// <param name="callerDeadline">The call's deadline if the caller has already started it, or null to start one here.</param>
    public async ValueTask<ReadResult> WaitAndReadAsync(
        Call call, ServedTable table, Query query, FreshnessRequirement requirement, CallDeadline? callerDeadline = null)
    {
        ThrowIfOverLimits(query, table.RequestLimits);
        using CallDeadline? newDeadline = callerDeadline is null ? deadlines.Start(call) : null;
        CallDeadline deadline = callerDeadline ?? newDeadline!;
        call.BeginStage(CallStage.Freshness);
        if (!query.IsGoCompatible())
            await gate.EnsureFirstRevisionAsync(table, deadline);
        (ReadResult result, TimeSpan? staleness) = await freshness.ReadAsync(requirement, table, deadline, () =>
        {
            call.BeginStage(CallStage.Read);
            return ExecuteAsync(table, query, deadline);
        });
        return result with { Origin = new ReadOrigin(staleness) };
    }

    /// <summary>Reads and sends all pages of a range from one consistent view of the table.</summary>
    public async Task<ReadOrigin> IterateAsync(
        Call call, ByteString name, Query.Paged query, FreshnessRequirement requirement, Func<ReadResult, CancellationToken, Task> send)
    {
        ServedTable table = await FindTableAsync(call, name, requirement);
        ThrowIfOverLimits(query, table.RequestLimits);
        long startedAt = time.GetTimestamp();
        while (true)
        {
            long timestamp;
            using (CallDeadline deadline = deadlines.Start(call))
                timestamp = await freshness.WaitAsync(requirement, table, deadline);
            if (!ReadFreshnessGate.IsWithinLimit(requirement, startedAt, timestamp, freshness.StalenessSince(timestamp, table)))
                continue;

            await ListAsync(call, table, query, send);
            return new ReadOrigin(freshness.StalenessSince(timestamp, table));
        }
    }

    /// <summary>
    /// Sends the answer to an unfiltered selection in key order as pages, from one consistent view. The last page has the total count.
    /// </summary>
    public async Task StreamAsync(
        Call call, ByteString name, EtcdRangeQuery selection, FreshnessRequirement requirement,
        Func<ReadResult, CancellationToken, Task> send)
    {
        ServedTable table = await FindTableAsync(call, name, requirement);
        RequestValidation.ThrowIfOverLimits(selection.Keys, table.RequestLimits);
        using IDisposable slot = await AdmitStreamAsync(call, table, requirement);
        ITableReader reader = table.Group.Reader;
        using ITableView view = selection.Revision > 0 ? SortedReads.OpenPastView(reader, selection.Revision) : reader.OpenView();
        ReplyHeader header = table.Header(selection.Revision > 0 ? reader.Revision : view.Revision);
        RangeQuery range = new(selection.Keys, selection.CountOnly ? 0 : selection.Limit, selection.KeysOnly, selection.CountOnly);
        long sentCount = 0;
        await SendPagesAsync(call, view, range, Math.Min(EtcdStreamPageBytes, _streams.PageBytes), send, async page =>
        {
            sentCount += page.Count;
            bool isPartial = page.More && sentCount != range.Limit;
            long count = sentCount;
            if (page.More && !isPartial)
                count = (await scheduler.CountAsync(view, range.Keys, call.Cancellation)).Count;
            return new ReadResult(header, page with { Count = count }) { HasMorePages = isPartial };
        });
    }

    private async Task ListAsync(Call call, ServedTable table, Query.Paged query, Func<ReadResult, CancellationToken, Task> send)
    {
        if (_streams.Turns.IsFull && TryReadSmallListing(table, query) is { } whole)
        {
            await send(whole, call.Cancellation);
            return;
        }

        using IDisposable turn = await _streams.WaitForTurnAsync(call);
        using ITableView view = OpenView(table.Group.Reader, query.Revision);
        await SendPagesAsync(
            call, view, query.Range, _streams.PageBytes, send, page => new(new ReadResult(table.Header(view.Revision), page)));
    }

    /// <summary>A listing that needs no reservation of memory, and no snapshot while it is sent, need not wait for a crowd.</summary>
    /// <returns>Null if the listing is larger.</returns>
    private static ReadResult? TryReadSmallListing(ServedTable table, Query.Paged query)
    {
        if (query.Revision > 0)
            return null;
        using ITableView view = table.Group.Reader.OpenView();
        using RangeReader reader = new(view, query.Range, IReplyMemoryBudget.MaxUnreservedBytes);
        if (!reader.Advance(SmallListingUnits) || !reader.IsFinished)
            return null;
        RangePage page = reader.TakeResult();
        // A page takes its first record whatever its size.
        if (page.Records is [{ Value.Length: > IReplyMemoryBudget.MaxUnreservedBytes }])
            return null;
        return new ReadResult(table.Header(view.Revision), page);
    }

    private async ValueTask<IDisposable> AdmitStreamAsync(Call call, ServedTable table, FreshnessRequirement requirement)
    {
        using (CallDeadline deadline = deadlines.Start(call))
        {
            await gate.EnsureFirstRevisionAsync(table, deadline);
            await freshness.WaitAsync(requirement, table, deadline);
        }

        return await _streams.WaitForTurnAsync(call);
    }

    private async ValueTask<ReadResult> FindAndReadAsync(Call call, ByteString name, Query query, FreshnessRequirement requirement) =>
        await WaitAndReadAsync(call, await FindTableAsync(call, name, requirement), query, requirement);

    /// <summary>
    /// Finds the table to read. If this node is still receiving the table's initial data, a read with a minimum revision waits for that
    /// data. Other reads wait only briefly, and only if the table was just opened.
    /// </summary>
    private async ValueTask<ServedTable> FindTableAsync(Call call, ByteString name, FreshnessRequirement requirement)
    {
        ServedTable table = tables.GetEvenIfSyncing(name);
        if (requirement.ReplacedGroupId != 0)
        {
            if (table.Predecessor is { } replaced && replaced.Group.GroupId == requirement.ReplacedGroupId)
                return replaced;
            throw ServerError.TableClosed.ToException();
        }

        if (table.IsInitialSyncDone)
            return table;
        TimeSpan grace = table.RemainingReadGrace(time);
        if (requirement.MinRevision > 0 || grace > TimeSpan.Zero)
        {
            using CallDeadline deadline = deadlines.Start(call);
            using TimeLimit limit = new(requirement.MinRevision > 0 ? Timeout.InfiniteTimeSpan : grace, time, deadline.Token);
            await table.WaitForInitialSyncAsync(time, limit.Token);
        }

        // Fail if the table was replaced during the wait, because the session was checked only against the old table.
        if (tables.Get(name) != table)
            throw ServerError.TableClosed.ToException();
        return table;
    }

    private static bool IsPointRead(Query query) =>
        query is Query.Paged { Range.Keys.IsSingle: true, AtRevision: 0 }
            or Query.Sorted { EtcdRange: { Keys.IsSingle: true, Revision: <= 0 } };

    private static ReadResult ReadPoint(ServedTable table, Query query)
    {
        EtcdRangeQuery point = ToEtcdRange(query);
        bool withValue = !point.KeysOnly && !point.CountOnly;
        PointReadResult read = table.Group.Reader.Get(point.Keys.Start.Span, withValue);
        bool matches = read.Found && point.Matches(read.Header);
        ImmutableArray<KeyRecord> records = [];
        if (matches && !point.CountOnly)
            records = [new KeyRecord(point.Keys.Start, read.Header, withValue ? read.Value : default)];
        // For a sorted (etcd-style) read, the count includes keys that the revision filters exclude.
        bool isCounted = matches || (read.Found && query is Query.Sorted);
        return new ReadResult(table.Header(read.Revision), new RangePage(records, More: false, isCounted ? 1 : 0));
    }

    private static EtcdRangeQuery ToEtcdRange(Query pointRead)
    {
        if (pointRead is not Query.Paged { Range: var range })
            return ((Query.Sorted)pointRead).EtcdRange;
        return new EtcdRangeQuery(range.Keys, KeysOnly: range.KeysOnly, CountOnly: range.CountOnly)
        {
            MinModRevision = range.MinModRevision,
            MaxModRevision = range.MaxModRevision,
            MinCreateRevision = range.MinCreateRevision,
            MaxCreateRevision = range.MaxCreateRevision,
        };
    }

    /// <param name="revision">The revision to read, which this node must already have applied, or 0 for the newest.</param>
    private static ITableView OpenView(ITableReader table, long revision)
    {
        if (revision == 0)
            return table.OpenView();
        if (revision < table.CompactRevision)
            throw CompactedError.ToException();
        return table.OpenViewAt(revision) ?? throw NoPastReadsError.ToException();
    }

    private static void ThrowIfOverLimits(Query query, Limits limits)
    {
        if (query is Query.Transaction txn)
            RequestValidation.ThrowIfOverLimits(txn.Command, limits);
        else
            RequestValidation.ThrowIfOverLimits(
                query is Query.Paged paged ? paged.Range.Keys : ((Query.Sorted)query).EtcdRange.Keys, limits);
    }

    private ValueTask<ReadResult> ExecuteAsync(ServedTable table, Query query, CallDeadline deadline) => query switch
    {
        _ when IsPointRead(query) => new ValueTask<ReadResult>(ReadPoint(table, query)),
        Query.Paged paged => ReadPageAsync(table, paged, deadline),
        Query.Transaction txn => ReadTxnAsync(table, txn.Command, deadline),
        Query.Sorted read => sorted.ReadAsync(table, read.EtcdRange, deadline),
    };

    private async ValueTask<ReadResult> ReadPageAsync(ServedTable table, Query.Paged query, CallDeadline deadline)
    {
        using ITableView view = OpenView(table.Group.Reader, query.Revision);
        try
        {
            RangePage page;
            if (query.Range.IsUnfilteredRangeCount)
                page = await scheduler.CountAsync(view, query.Range.Keys, deadline.Token);
            else
                page = await scheduler.ReadAsync(
                    () => new RangeReader(view, query.Range, _pageBytes), isLarge: false, query.IsCount(), deadline.Token);
            return new ReadResult(table.Header(view.Revision), page);
        }
        catch (RevisionCompactedException)
        {
            throw CompactedError.ToException();
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError(SortedReads.TimeoutMessage);
        }
    }

    private async ValueTask<ReadResult> ReadTxnAsync(ServedTable table, TxnCommand txn, CallDeadline deadline)
    {
        ITableReader reader = table.Group.Reader;
        using ITableView view = reader.OpenView();
        try
        {
            CommandResult evaluated;
            if (txn.IsEtcd)
                evaluated = await scheduler.ReadAsync(
                    () => OpenEtcdTxn(view, txn, reader.CompactRevision), TxnWorkLimiter.HasManyOperations(txn), deadline.Token);
            else
                evaluated = await scheduler.ReadAsync(
                    () => new TxnReader(view, txn, _pageBytes), TxnWorkLimiter.HasManyOperations(txn), txn.IsCount(), deadline.Token);
            if (evaluated is not TxnResult result)
                throw RaftErrors.FromRefusal(((TxnRefusedResult)evaluated).Reason).ToException();
            return new ReadResult(table.Header(result.Revision), Page: null, await sorted.AddPastReadsAsync(table, txn, result, deadline));
        }
        catch (ResponseTooLargeException)
        {
            throw sorted.ResponseTooLargeError.ToException();
        }
        catch (ScanLimitException)
        {
            throw TxnWorkLimiter.TooLargeError.ToException();
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError(
                "the transaction's compares and ranges could not be read completely in time; use smaller ranges or set a later deadline");
        }
    }

    // etcd's replies have no pages, so the limit for transactions that write applies.
    private EtcdTxnReader OpenEtcdTxn(ITableView view, TxnCommand txn, long compactRevision) =>
        new(view, txn, compactRevision, sorted.MaxResponseBytes)
        {
            MaxScanBytes = TxnCostEstimator.NeedsEstimate(txn, options.Limits) ? TxnCostEstimator.MaxScanBytes : long.MaxValue,
        };

    /// <param name="toResult">Its time does not count as a stall of the client.</param>
    private async Task SendPagesAsync(
        Call call, ITableView view, RangeQuery range, int pageBytes, Func<ReadResult, CancellationToken, Task> send,
        Func<RangePage, ValueTask<ReadResult>> toResult)
    {
        try
        {
            using TimeLimit stallTimeout = new(Timeout.InfiniteTimeSpan, time, call.Cancellation, view.Closing);
            if (range.IsUnfilteredRangeCount)
            {
                await SendAsync(await scheduler.CountAsync(view, range.Keys, call.Cancellation));
                return;
            }

            using RangeReader reader = new(view, range, pageBytes);
            while (!reader.IsFinished)
            {
                await scheduler.CollectAsync(reader.Advance, isLarge: false, call.Cancellation);
                await SendAsync(reader.TakeResult());
            }

            async Task SendAsync(RangePage page) => await _streams.SendAsync(await toResult(page), send, stallTimeout);
        }
        catch (RevisionCompactedException)
        {
            throw CompactedError.ToException();
        }
        catch (OperationCanceledException) when (view.Closing.IsCancellationRequested)
        {
            throw ServerError.TableClosed.ToException();
        }
        catch (OperationCanceledException)
        {
            // A stalled client never sees this error, because it is queued after the page that the client is not reading.
            throw new ServerException(
                ErrorKind.Cancelled, "the call was cancelled or its deadline passed; the pages already received are valid, "
                    + "but the rest of the range is missing");
        }
    }
}
