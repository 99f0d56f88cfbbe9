using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Readers;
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
    TrafficCounters traffic, RingReadRouter rings, CallDeadlinePool deadlines, ReleaseFeedbackCollector feedback,
    ReplacedTableReads replacedReads, IEnumerable<IUpstreamReadBarrier> upstreamBarriers, TimeProvider time)
{
    // How long a read waits for its revision to be replicated before it is forwarded to the leader site. If the revision is already on its
    // way, waiting is faster than forwarding.
    private static readonly TimeSpan WaitBeforeForwarding = TimeSpan.FromMilliseconds(100);

    // The default deadline of a count that has outlasted the usual one.
    private static readonly TimeSpan LongCountTimeout = TimeSpan.FromHours(1);

    private static readonly ServerError NotStreamableError =
        new(ErrorKind.Unimplemented, "a streamed range cannot be sorted, or filtered by revision; use Range instead");

    private readonly IUpstreamReadBarrier[] _upstreamBarriers = [.. upstreamBarriers];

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
                (StagedReadSource? choice, FreshnessRequirement effective) = await ChooseSourceAsync(call, table, query, requirement);
                Task confirmation = Task.CompletedTask;
                try
                {
                    ByteString source = choice?.RingTable is null ? table : choice.RingTableName;
                    effective = await PrepareAsync(call, table, choice, query, effective);
                    confirmation = rings.WaitForFreshRoutingAsync(call, choice, query, effective);
                    ReadResult result = effective.Consistency == ReadConsistency.Global || call.IsFromSite
                        ? await RouteAsync(call, source, query, effective)
                        : await local.ReadAsync(call, source, query, effective);
                    await confirmation;
                    rings.VerifySourceAfterRead(call, table, choice, query, effective, result.Header);
                    return FinishAndRecordRead(call, table, choice, query, effective, result);
                }
                catch (Exception e) when (rings.ShouldRetry(call, table, choice, e))
                {
                    await rings.DelayRetryAsync(retryDeadline ??= deadlines.Start(call));
                }
                catch (Exception e) when (replacedReads.ShouldRetry(snapshot, table, effective, e))
                {
                    await replacedReads.DelayRetryAsync(retryDeadline ??= deadlines.Start(call));
                }
                catch (ServerException e) when (e.Error.Kind == ErrorKind.DeadlineExceeded && query.IsCount()
                    && call.Deadline == DateTime.MaxValue && call.DefaultDeadline is null)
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
            (StagedReadSource? choice, FreshnessRequirement effective) = await ChooseSourceAsync(call, table, query, requirement);
            try
            {
                ByteString source = choice?.RingTable is null ? table : choice.RingTableName;
                effective = await PrepareAsync(call, table, choice, query, effective);
                await rings.WaitForFreshRoutingAsync(call, choice, query, effective);
                if (query is not Query.Paged paged)
                {
                    await StreamAsync(call, source, (Query.Sorted)query, effective, SendAsync);
                    return default;
                }

                if (effective.Consistency == ReadConsistency.Global)
                    gate.ThrowIfHoldingWrites();
                return RingReadRouter.ClearStalenessIfNotFromRing(
                    choice, await (router.MustForward(call) && effective.Consistency == ReadConsistency.Global
                        ? leaderSite.IterateAsync(
                            CreateForwardedCall(call, source, query, effective), paged, effective.RequestedMinRevision, SendAsync)
                        : local.IterateAsync(call, source, paged, effective, SendAsync)));
            }
            catch (Exception e) when (!hasSent && rings.ShouldRetry(call, table, choice, e))
            {
                await rings.DelayRetryAsync(retryDeadline);
            }
            catch (Exception e) when (!hasSent && replacedReads.ShouldRetry(snapshot, table, effective, e))
            {
                await replacedReads.DelayRetryAsync(retryDeadline);
            }

            Task SendAsync(ReadResult page, CancellationToken cancellationToken)
            {
                reauthorize();
                if (!hasSent)
                    rings.VerifySourceAfterRead(call, table, choice, query, effective, page.Header);
                hasSent = true;
                return send(FinishAndRecordRead(call, table, choice, query, effective, page), cancellationToken);
            }
        }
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

    private void RecordRead(Call call, ByteString table, Query query)
    {
        call.BeginRead(table, query);
        traffic.RecordRead();
        bool isSampled = hotKeys.Record(table, query);
        if (isSampled)
            hotKeys.RecordClient(call.ClientName, isWrite: false);
    }

    private ReadResult FinishAndRecordRead(
        Call call, ByteString table, StagedReadSource? choice, Query query, in FreshnessRequirement effective, ReadResult result)
    {
        // Revision 0 can mean that this site erased its copy while the read waited. Fail rather than return an empty result.
        if (result.Header.Revision == 0)
        {
            bool isErased = (choice?.Source ?? tables.Find(table))?.Group.Reader.IsErased == true;
            if ((tables.Snapshot.CheckAllowed(table.Span) ?? (isErased ? ServerError.TableClosed : null)) is { } error)
                throw error.ToException();
        }

        // A history break may have ended the wait for the revision. Without the table, the check below cannot tell.
        bool isLocal = effective.Consistency != ReadConsistency.Global && !call.IsFromSite;
        if (isLocal && effective.MinRevision > 0 && tables.Find(table) is null)
            throw (tables.Snapshot.CheckAllowed(table.Span) ?? ServerError.TableClosed).ToException();

        if (choice is not null)
            result = RingReadRouter.ToClientView(choice, result);
        sessions.ThrowIfDiscarded(call, table, effective);
        sessions.Record(call, table, result.Header);
        if (choice is not null)
            feedback.RecordRead(call, choice.Table.Name, query, result);
        return result;
    }

    /// <returns>The ring to read from (null unless staged), and the freshness that the request and its session need.</returns>
    private async ValueTask<(StagedReadSource?, FreshnessRequirement)> ChooseSourceAsync(
        Call call, ByteString table, Query query, FreshnessRequirement requirement)
    {
        foreach (IUpstreamReadBarrier barrier in _upstreamBarriers)
        {
            if (barrier.IsNeeded(call, requirement))
                requirement = await barrier.WaitAsync(call, table, query, requirement);
        }

        if (requirement.Consistency == ReadConsistency.Site)
            router.ThrowIfStalled(table);
        ServedTable? served = tables.Find(table);
        // A table that is missing here might just not have been replicated yet. Only the leader site knows whether it exists.
        if (served is null && (requirement.MaxStalenessMs > 0 || (requirement.MinRevision > 0 && call.AllowsForwarding)))
            requirement = requirement with { Consistency = ReadConsistency.Global };
        if (served is null && requirement.Consistency != ReadConsistency.Local
            && (gate.IsLeaderSite || requirement.Consistency == ReadConsistency.Site))
        {
            using CallDeadline deadline = deadlines.Start(call);
            served = await router.CatchUpAndFindAsync(table, deadline);
        }

        if (served?.Predecessor is not null && tables.FindReplaced(table) is { } replaced
            && rings.Choose(call, replaced) is var replacedChoice && !call.IsFromSite && sessions.CanReadReplaced(call, table, replaced)
            && await replacedReads.AdmitOldTableReadAsync(
                call, served, replacedChoice?.RingTable ?? replaced, query, requirement) is { } remaining)
        {
            if (query is Query.Paged range)
                RequestValidation.ThrowIfMalformed(table, range.Range);
            return (replacedChoice, replacedChoice?.RingTable is null
                ? remaining with { ReplacedGroupId = replaced.Group.GroupId }
                : remaining);
        }

        if (served is { Group.Reader.RevisionScheme.IsStaged: true })
            await rings.ConfirmStagedAsync(
                call, served, sessions.GetTokenRevision(call, table), Math.Max(requirement.MinRevision, query.Revision));
        long sessionRevision = await sessions.WaitForSessionTableAsync(call, table);
        long minRevision = Math.Max(requirement.MinRevision, sessionRevision);
        if (query is Query.Paged paged)
        {
            RequestValidation.ThrowIfMalformed(table, paged.Range);
            minRevision = Math.Max(minRevision, paged.Revision);
        }

        // Look the table up again: the session check might have waited for a newer table of the same name.
        if (call.Session is not null)
            served = tables.Find(table);
        if (served is null && minRevision > 0 && requirement.Consistency != ReadConsistency.Global
            && tables.Snapshot.FindFault(table.Span) is null)
            served = await router.RunAsync(
                call, table, _ => new(tables.Find(table)), deadline => WaitForTableAsync(call, table, query, deadline));
        return (rings.Choose(call, served), requirement with
        {
            MinRevision = minRevision,
            RequestedMinRevision = requirement.MinRevision,
            SessionRevision = sessionRevision,
        });
    }

    /// <summary>Asks the leader site first, and throws if the table does not exist there.</summary>
    private async Task<ServedTable?> WaitForTableAsync(Call call, ByteString table, Query query, CallDeadline deadline)
    {
        ForwardedCall forwarded = router.PrepareForwardedCall(call, table, comparesHistory: false) with { IgnoresSession = true };
        string reason = "it exists at the leader site";
        try
        {
            await leaderSite.ReadAsync(forwarded, query, minRevision: 0, deadline);
        }
        catch (ServerException e) when (e.Error.Kind is not (ErrorKind.TableNotFound or ErrorKind.NotLeaderSite))
        {
            reason = $"the leader site has not said whether it exists ({e.Error.Message})";
        }

        bool IsKnown(ChangeWaiter waiter)
        {
            waiter.Register(tables.TablesPublished);
            return tables.Find(table) is not null || tables.Snapshot.FindFault(table.Span) is not null;
        }

        if (!await ChangeWaiter.TryWaitUntilAsync(IsKnown, time, deadline.Token))
            throw deadline.NotArrivedError($"the table has not been replicated to this node yet, and {reason}");
        return tables.Find(table);
    }

    /// <summary>Decides whether this site can answer a read itself. May wait for the local copy of the table to catch up.</summary>
    /// <returns>The read is forwarded to the leader site only if the returned consistency is Global.</returns>
    private async ValueTask<FreshnessRequirement> PrepareAsync(
        Call call, ByteString table, StagedReadSource? choice, Query query, FreshnessRequirement requirement)
    {
        if (choice is not null)
        {
            RingReadRouter.ValidateSourceBeforeRead(call, choice, query, requirement);
            // Fail now if the session's revision is from another ring, because this ring's table would never reach it.
            sessions.ThrowIfDiscarded(call, table, requirement);
            table = choice.RingTable is null ? table : choice.RingTableName;
        }

        if (requirement.ReplacedGroupId != 0)
            return requirement;
        // An earlier revision is the same at every site, so the leader site need not be asked.
        if (!query.ReportsLatestRevision)
            return gate.IsLeaderSite ? requirement : requirement with { Consistency = ReadConsistency.Local };

        bool isLagging = requirement.Consistency != ReadConsistency.Global && !gate.IsLeaderSite && call.AllowsForwarding
            && !await TryCatchUpAsync(table, requirement, call.Cancellation);
        return isLagging ? requirement with { Consistency = ReadConsistency.Global } : requirement;
    }

    private ValueTask<ReadResult> RouteAsync(Call call, ByteString table, Query query, FreshnessRequirement requirement) => router.RunAsync(
        call,
        table,
        deadline => local.WaitAndReadAsync(call, tables.Get(table), query, requirement, deadline),
        deadline => query is Query.Sorted { Revision: > 0 }
            ? ReadPastAsync(call, table, query, requirement, deadline)
            : ForwardAsync(call, table, query, requirement, deadline));

    /// <summary>
    /// Reads an earlier revision from this node's replica, after asking the leader site for the newest one. The leader site cannot answer
    /// the read itself, because it keeps earlier revisions only if it has an etcd port, too.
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
