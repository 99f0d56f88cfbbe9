using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Routing;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// The entry point for every read, from any API and at any site. Authorizes and validates the read, waits until the data is as recent as
/// the client's session requires, and then reads locally or forwards the read to the leader site. Thread-safe.
/// </summary>
internal sealed class ReadPipeline(
    Authorizer access, HotKeyTracker hotKeys, SessionConsistency sessions, LeaderSiteRouter router, LocalReads local,
    ILeaderSiteForwarder leaderSite, ServedTables tables, WriteGate gate, ReadFreshnessGate freshness, ReplicationWaiter catchUp,
    TrafficCounters traffic, ReadSourceSelector sources, IRedirectCheck redirects, IEnumerable<IReadObserver> observers,
    CallDeadlinePool deadlines, TimeProvider time)
{
    // How long a read waits for its revision to be replicated before it is forwarded to the leader site. If the revision is already on its
    // way, waiting is faster than forwarding.
    private static readonly TimeSpan WaitBeforeForwarding = TimeSpan.FromMilliseconds(100);

    // The default deadline of a count that has outlasted the usual one.
    private static readonly TimeSpan LongCountTimeout = TimeSpan.FromHours(1);

    private static readonly ServerError NotStreamableError =
        new(ErrorKind.Unimplemented, "a streamed range cannot be sorted, or filtered by revision; use Range instead");

    private readonly IReadObserver[] _observers = [.. observers];

    /// <summary>For a paged query, returns the first page. A local read of one key completes on the caller's thread.</summary>
    /// <exception cref="ServerException">The read was refused, or could not be answered before the deadline.</exception>
    public async ValueTask<ReadResult> ExecuteAsync(Call call, ByteString table, Query query, FreshnessRequirement requirement)
    {
        access.Authorize(call, table, query);
        RecordRead(call, table, query);
        CallDeadline? retryDeadline = null;
        try
        {
            while (true)
            {
                ServedTableSet snapshot = tables.Snapshot;
                (ReadRedirect? redirect, FreshnessRequirement effective) = await sources.ChooseAsync(call, table, query, requirement);
                Task confirmation = Task.CompletedTask;
                try
                {
                    ByteString source = GetSourceName(table, redirect);
                    effective = await PrepareAsync(call, table, redirect, query, effective);
                    confirmation = redirects.ConfirmAsync(call, redirect, query, effective);
                    ReadResult result = await ReadAsync(call, source, query, effective);
                    await confirmation;
                    redirects.VerifyAfterRead(call, table, redirect, query, effective, result.Header);
                    return FinishAndRecordRead(call, table, redirect, query, effective, result);
                }
                catch (Exception e) when (sources.FindRetry(call, table, snapshot, new(redirect, effective), e) is { } retry)
                {
                    retryDeadline ??= deadlines.Start(call);
                    await retry.WaitAsync(retryDeadline, time);
                }
                catch (ServerException e) when (e.Error.Kind == ErrorKind.DeadlineExceeded && MayCountLonger(call, query))
                {
                    // If a single key can be read in time, only the counting was slow. It continues where it stopped.
                    await ExecuteAsync(call, table, query.ToBarrierQuery(), requirement);
                    call.DefaultDeadline = LongCountTimeout;
                }
                finally
                {
                    await confirmation.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                }
            }
        }
        finally
        {
            retryDeadline?.Dispose();
        }
    }

    /// <summary>All pages have the same revision. Each is read only after the previous one has been sent.</summary>
    /// <param name="query">A paged or a sorted range.</param>
    /// <param name="send">Sends a page. The call's session token is updated before the first page is sent.</param>
    public async Task<ReadOrigin> IterateAsync(
        Call call, ByteString table, Query query, FreshnessRequirement requirement, Func<ReadResult, CancellationToken, Task> send)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.For(table.DecodeName(), query));
        if (query is Query.Sorted { EtcdRange: { IsInKeyOrder: false } or { HasFilters: true } })
            throw NotStreamableError.ToException();
        RecordRead(call, table, query);
        using CallDeadline retryDeadline = deadlines.Start(call);
        bool hasSent = false;
        while (true)
        {
            ServedTableSet snapshot = tables.Snapshot;
            (ReadRedirect? redirect, FreshnessRequirement effective) = await sources.ChooseAsync(call, table, query, requirement);
            try
            {
                ByteString source = GetSourceName(table, redirect);
                effective = await PrepareAsync(call, table, redirect, query, effective);
                await redirects.ConfirmAsync(call, redirect, query, effective);
                if (query is not Query.Paged paged)
                {
                    await StreamAsync(call, source, (Query.Sorted)query, effective, SendAsync);
                    return default;
                }

                ReadOrigin origin = await IteratePagesAsync(call, source, paged, effective, SendAsync);
                return redirect?.ToClientOrigin(origin) ?? origin;
            }
            catch (Exception e) when (!hasSent && sources.FindRetry(call, table, snapshot, new(redirect, effective), e) is { } retry)
            {
                await retry.WaitAsync(retryDeadline, time);
            }

            Task SendAsync(ReadResult page, CancellationToken cancellationToken)
            {
                reauthorize();
                if (!hasSent)
                    redirects.VerifyAfterRead(call, table, redirect, query, effective, page.Header);
                hasSent = true;
                return send(FinishAndRecordRead(call, table, redirect, query, effective, page), cancellationToken);
            }
        }
    }

    private ValueTask<ReadResult> ReadAsync(Call call, ByteString table, Query query, in FreshnessRequirement requirement)
    {
        if (requirement.Consistency == ReadConsistency.Global || call.IsFromSite)
            return RouteAsync(call, table, query, requirement);
        return local.ReadAsync(call, table, query, requirement);
    }

    private Task<ReadOrigin> IteratePagesAsync(
        Call call, ByteString table, Query.Paged query, FreshnessRequirement requirement, Func<ReadResult, CancellationToken, Task> send)
    {
        bool isGlobal = requirement.Consistency == ReadConsistency.Global;
        if (isGlobal)
            gate.ThrowIfHoldingWrites();
        // Call this for every read, because it also refuses a forwarded call that this site must not serve.
        bool mustForward = router.MustForward(call);
        if (!isGlobal || !mustForward)
            return local.IterateAsync(call, table, query, requirement, send);
        return leaderSite.IterateAsync(CreateForwardedCall(call, table, query, requirement), query, requirement.RequestedMinRevision, send);
    }

    /// <summary>
    /// Streams a sorted range from this node's replica. For a global read, only one key is read at the leader site: the replica is recent
    /// enough once it has the revision of that reply.
    /// </summary>
    private async Task StreamAsync(
        Call call, ByteString table, Query.Sorted query, FreshnessRequirement requirement, Func<ReadResult, CancellationToken, Task> send)
    {
        if (requirement.Consistency == ReadConsistency.Global)
            requirement = AfterBarrier(query, requirement, await RouteAsync(call, table, query.ToBarrierQuery(), requirement));
        await local.StreamAsync(call, table, query.EtcdRange, requirement, send);
    }

    /// <summary>Returns what a local read needs to be as good as a global one, given the leader site's answer to a barrier query.</summary>
    /// <exception cref="ServerException">The query's revision is compacted. This site may not know that yet.</exception>
    private static FreshnessRequirement AfterBarrier(Query query, in FreshnessRequirement requirement, in ReadResult barrier)
    {
        if (query.Revision > 0 && query.Revision < barrier.CompactRevision)
            throw RaftErrors.FromRefusal(TxnRefusal.Compacted).ToException();
        long minRevision = Math.Max(requirement.MinRevision, barrier.Header.Revision);
        return requirement with { Consistency = ReadConsistency.Local, MinRevision = minRevision };
    }

    /// <summary>Whether the query is a count whose deadline is only the node's default.</summary>
    private static bool MayCountLonger(Call call, Query query) =>
        query.IsCount() && call.Deadline == DateTime.MaxValue && call.DefaultDeadline is null;

    private static ByteString GetSourceName(ByteString table, ReadRedirect? redirect) =>
        redirect?.Target is null ? table : redirect.TargetName;

    private void RecordRead(Call call, ByteString table, Query query)
    {
        call.BeginRead(table, query);
        traffic.RecordRead();
        bool isSampled = hotKeys.Record(table, query);
        if (isSampled)
            hotKeys.RecordClient(call.ClientName, isWrite: false);
    }

    private ReadResult FinishAndRecordRead(
        Call call, ByteString table, ReadRedirect? redirect, Query query, in FreshnessRequirement effective, ReadResult result)
    {
        // Revision 0 can mean that this site erased its copy while the read waited. Fail rather than return an empty result.
        if (result.Header.Revision == 0)
        {
            bool isErased = (redirect?.Source ?? tables.Find(table))?.Group.Reader.IsErased == true;
            if (tables.Snapshot.CheckAllowed(table.Span) is { } exclusion)
                throw exclusion.ToException();
            if (isErased)
                throw ServerError.TableClosed.ToException();
        }

        // A history break may have ended the wait for the revision. Without the table, the check below cannot tell.
        bool isLocal = effective.Consistency != ReadConsistency.Global && !call.IsFromSite;
        if (isLocal && effective.MinRevision > 0 && tables.Find(table) is null)
            throw (tables.Snapshot.CheckAllowed(table.Span) ?? ServerError.TableClosed).ToException();

        if (redirect is not null)
            result = redirect.ToClientResult(result);
        sessions.ThrowIfDiscarded(call, table, effective);
        sessions.Record(call, table, result.Header);
        if (redirect is not null)
        {
            foreach (IReadObserver observer in _observers)
                observer.OnRedirectedRead(call, redirect.Table.Name, query, result);
        }

        return result;
    }

    /// <summary>Decides whether this site can answer a read itself. May wait for the local copy of the table to catch up.</summary>
    /// <returns>The read is forwarded to the leader site only if the returned consistency is Global.</returns>
    private async ValueTask<FreshnessRequirement> PrepareAsync(
        Call call, ByteString table, ReadRedirect? redirect, Query query, FreshnessRequirement requirement)
    {
        if (redirect is not null)
        {
            redirect.ThrowIfCannotServe(call, query, requirement);
            // Fail now if the session's revision is foreign, because the source would never reach it.
            sessions.ThrowIfDiscarded(call, table, requirement);
            table = GetSourceName(table, redirect);
        }

        if (requirement.ReplacedGroupId != 0)
            return requirement;
        // An earlier revision is the same at every site, so the leader site need not be asked.
        if (!query.ReportsLatestRevision)
            return gate.IsLeaderSite ? requirement : requirement with { Consistency = ReadConsistency.Local };

        bool canForward = requirement.Consistency != ReadConsistency.Global && !gate.IsLeaderSite && call.AllowsForwarding;
        if (!canForward)
            return requirement;
        bool hasCaughtUp = await TryCatchUpAsync(table, requirement, call.Cancellation);
        return hasCaughtUp ? requirement : requirement with { Consistency = ReadConsistency.Global };
    }

    private ValueTask<ReadResult> RouteAsync(Call call, ByteString table, Query query, FreshnessRequirement requirement) => router.RunAsync(
        call,
        table,
        deadline => local.WaitAndReadAsync(call, tables.Get(table), query, requirement, deadline),
        deadline => ReadThroughLeaderSiteAsync(call, table, query, requirement, deadline));

    private Task<ReadResult> ReadThroughLeaderSiteAsync(
        Call call, ByteString table, Query query, FreshnessRequirement requirement, CallDeadline deadline)
    {
        if (query is Query.Sorted { Revision: > 0 })
            return ReadPastAsync(call, table, query, requirement, deadline);
        return ForwardAsync(call, table, query, requirement, deadline);
    }

    /// <summary>
    /// Reads an earlier revision from this node's replica, after asking the leader site for the newest one. Each node keeps its own
    /// history, so the leader site's may begin later.
    /// </summary>
    private async Task<ReadResult> ReadPastAsync(
        Call call, ByteString table, Query query, FreshnessRequirement requirement, CallDeadline deadline)
    {
        ReadResult barrier = await ForwardAsync(call, table, query.ToBarrierQuery(), requirement, deadline);
        return await local.WaitAndReadAsync(call, tables.Get(table), query, AfterBarrier(query, requirement, barrier), deadline);
    }

    /// <remarks>
    /// etcd clients have no session token, so their reads take two extra steps. First, this site's history is compared with the leader
    /// site's to detect divergence. Second, this node holds the reply until it has applied the reply's revision, so that a later read
    /// cannot return older data.
    /// </remarks>
    private async Task<ReadResult> ForwardAsync(
        Call call, ByteString table, Query query, FreshnessRequirement requirement, CallDeadline deadline)
    {
        ForwardedCall forwarded =
            CreateForwardedCall(call, table, query, requirement).ThrowIfComparesUnsupported((query as Query.Transaction)?.Command);
        call.BeginStage(CallStage.LeaderSite);
        ReadResult result = await leaderSite.ReadAsync(forwarded, query, requirement.RequestedMinRevision, deadline);
        call.BeginStage(CallStage.Replication);
        try
        {
            if (call.HasEtcdSemantics && forwarded.UpstreamKind.RepliesWithGroupIds)
                await catchUp.WaitAsync(table, result.Header, deadline.Token);
            return result;
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.NotArrivedError($"the leader site has revision {result.Header.Revision} of the table, and this node does not");
        }
    }

    private ForwardedCall CreateForwardedCall(Call call, ByteString table, Query query, in FreshnessRequirement requirement) =>
        router.PrepareForwardedCall(call, table, requirement.ChecksDivergence || !query.IsGoCompatible()) with
        {
            SeenRevision = requirement.SessionRevision,
        };

    /// <summary>
    /// Waits briefly for this node to reach the read's minimum revision, and returns whether the node is fresh enough for the read. Returns
    /// false at once if the staleness bound is not met, because waiting for that would take as long as forwarding the read.
    /// </summary>
    private async ValueTask<bool> TryCatchUpAsync(ByteString name, FreshnessRequirement requirement, CancellationToken cancellationToken)
    {
        // If the table is unknown or damaged here, the read itself reports that.
        if (tables.Find(name) is not { } table)
            return true;
        if (!table.IsInitialSyncDone)
            return false;
        if (requirement.MaxStalenessMs > 0 && !freshness.IsFreshEnough(requirement.MaxStalenessMs, table))
            return false;
        if (requirement.MinRevision <= table.Group.Reader.Revision)
            return true;

        using TimeLimit limit = new(WaitBeforeForwarding, time, cancellationToken);
        try
        {
            await table.Group.WaitForRevisionAsync(requirement.MinRevision, limit.Token);
            return true;
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            return false;
        }
    }
}
