using Google.Protobuf;
using Regatta.Replication.Freshness;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Replication.Routing;

/// <summary>
/// Routes calls that only the leader site can answer: runs them here if this is the leader site, and forwards them otherwise. While the
/// leader site changes, no site accepts the call; it is then retried until its deadline. Thread-safe.
/// </summary>
internal sealed class LeaderSiteRouter(
    SiteLeadership leadership, WriteGate gate, ServedTables tables, TableCatalogue catalogue, FollowerHistoryCheck historyCheck,
    Authorizer access, ReconciledTables reconciled, NodeStallDetector progress, CallDeadlinePool deadlines, TimeProvider time)
{
    private static readonly TimeSpan MinRetryDelay = TimeSpan.FromMilliseconds(20);
    private static readonly TimeSpan MaxRetryDelay = TimeSpan.FromSeconds(1);

    /// <summary>Whether the call must be forwarded to the leader site.</summary>
    /// <exception cref="ServerException">
    /// Another site forwarded the call here, but this is not the leader site. The sender must look for the right one.
    /// </exception>
    public bool MustForward(Call call)
    {
        if (leadership.IsLeaderSite)
            return false;
        if (call.IsFromSite)
            throw ServerError.NotLeaderSite.ToException();
        return true;
    }

    /// <param name="table">The table that must be ready before the call runs locally. Empty if the call only changes the catalogue.</param>
    public async ValueTask<T> RunAsync<T>(
        Call call, ByteString table, Func<CallDeadline, ValueTask<T>> runLocally, Func<CallDeadline, Task<T>> forward)
    {
        using CallDeadline deadline = deadlines.Start(call);
        long? firstRefusedAt = null;
        while (true)
        {
            try
            {
                if (MustForward(call))
                {
                    await progress.ThrowIfForwardLinkDeadAsync(deadline);
                    return await forward(deadline);
                }

                progress.ThrowIfCutOffFromOtherSites();
                ThrowIfStalled(table);
                // Writes are suspended while another site might have been promoted. Check that first, so that we do not report "not found"
                // for a table that exists at the new leader site.
                gate.ThrowIfHoldingWrites();
                if ((tables.Find(table) ?? await CatchUpAndFindAsync(table, deadline)) is { IsInitialSyncDone: false } pending)
                    await pending.WaitForInitialSyncAsync(time, deadline.Token);
                if (call.FollowerPosition is { } followerState)
                    await historyCheck.ThrowIfDivergedAsync(table, followerState, deadline);
                return await runLocally(deadline);
            }
            catch (ServerException e) when (e.Error.Kind == ErrorKind.NotLeaderSite && !call.IsFromSite)
            {
                // A stalled node would wait in vain for the new epoch.
                ThrowIfStalled(table);
                firstRefusedAt ??= time.GetTimestamp();
                await WaitBeforeRetryAsync(table, time.GetElapsedTime(firstRefusedAt.Value), deadline);
                if (deadline.Token.IsCancellationRequested)
                    throw;
            }
        }
    }

    /// <inheritdoc cref="NodeStallDetector.ThrowIfStalled"/>
    public void ThrowIfStalled(ByteString table) => progress.ThrowIfStalled(tables.Find(table));

    /// <summary>
    /// Catches up with the catalogue, and retries the lookup of a table that was not found. A client might have just created the table
    /// through another node, or at the former leader site.
    /// </summary>
    /// <returns>Null if this site does not serve the table.</returns>
    public async Task<ServedTable?> CatchUpAndFindAsync(ByteString table, CallDeadline deadline)
    {
        tables.ThrowIfClosed();
        if (!table.IsEmpty)
            await reconciled.CatchUpAsync(deadline);
        return tables.Find(table);
    }

    /// <param name="comparesHistory">Whether the leader site should refuse the call if this site's copy of the table has diverged.</param>
    public ForwardedCall PrepareForwardedCall(Call call, ByteString table, bool comparesHistory = true)
    {
        tables.ThrowIfClosed();
        tables.ThrowIfExcluded(table);
        FollowerPosition? state = null;
        UpstreamKind upstream = catalogue.UpstreamKind;
        // This site might have been promoted since we decided to forward the call. Without this check, the call could still be forwarded to
        // a former leader site that has no epochs, and so would accept it.
        if (leadership.IsLeaderSite)
            throw ServerError.NotLeaderSite.ToException();
        if (comparesHistory && upstream.ComparesHistory && tables.Find(table) is { } local)
        {
            if (!leadership.IsInLatestEpoch(local))
                throw OldEpochError(local).ToException();
            state = FollowerPositionOf(local);
        }

        Caller caller = call.PreauthorizedCaller ?? access.GetCaller(call);
        return new ForwardedCall(call, table, catalogue.HistoryId, caller, state) { UpstreamKind = upstream };
    }

    /// <summary>
    /// Like <see cref="PrepareForwardedCall"/>, but for table administration. If there are no access rules, it includes the client's token,
    /// which the leader site checks against its <c>tables.token</c> option.
    /// </summary>
    public ForwardedCall PrepareAdmin(Call call, ByteString table, bool comparesHistory) =>
        PrepareForwardedCall(call, table, comparesHistory) with
        {
            IgnoresSession = true,
            TablesToken = access.IsAccessControlEnabled ? null : call.BearerToken,
        };

    /// <summary>
    /// The delay grows with the time since the first refusal, so that waiting calls do not flood a leader site that holds writes. It ends
    /// early on a change of the site's role, or of a table that lacks its marker.
    /// </summary>
    private Task WaitBeforeRetryAsync(ByteString name, TimeSpan elapsed, CallDeadline deadline)
    {
        ChangeWaiter next = new();
        next.Register(leadership.Changed, tables.TablesPublished);
        if (tables.Find(name) is { } table && !(leadership.IsLeaderSite ? gate.CanWrite(table) : leadership.IsInLatestEpoch(table)))
            table.SubscribeToInitialSync(next);
        TimeSpan delay = TimeSpan.FromTicks(Math.Clamp(elapsed.Ticks, MinRetryDelay.Ticks, MaxRetryDelay.Ticks));
        return next.WaitAsync(delay, time, deadline.Token);
    }

    private static ServerError OldEpochError(ServedTable table)
    {
        if (table.IsInitialSyncDone)
            return ServerError.NotLeaderSite;
        return ServerError.NotLeaderSite with { Message = $"{table.StillSyncingMessage}; {RaftErrors.NotAppliedMessage}" };
    }

    /// <summary>
    /// Returns the table's revision and the hash of its history, which let the leader site check whether this site has diverged. Returns
    /// null if this node's copy might differ from the rest of its site.
    /// </summary>
    private static FollowerPosition? FollowerPositionOf(ServedTable table)
    {
        while (table.Group.UnavailableReason is null)
        {
            // The result is null if the changelog was compacted between reading the revision and reading its chain hash. Retry in that
            // case.
            if (FreshnessWatermark.TryCreate(table.Group.Reader, timestamp: 0) is { } watermark)
                return new FollowerPosition(table.Incarnation.Number, watermark.Revision, watermark.Chain);
        }

        return null;
    }
}
