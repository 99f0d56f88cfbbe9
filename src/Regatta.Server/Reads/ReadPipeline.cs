using Google.Protobuf;
using Regatta.RaftLog;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Monitoring;
using Regatta.Server.Routing;
using Regatta.Server.Sites;
using Regatta.Server.Staleness;

namespace Regatta.Server.Reads;

/// <summary>
/// The entry point for every read, from any API and at any site: authorize, validate, wait for what the session has seen, route, then read
/// here or at the leader site. Thread-safe.
/// </summary>
internal sealed class ReadPipeline(
    Authorizer access, HotKeys hotKeys, Sessions sessions, Router router, LocalReads local, IForwarder leaderSite, ServedTables tables,
    SiteLeadership leadership, Freshness freshness, CatchUp catchUp, Traffic traffic, TimeProvider time)
{
    // Changes that are on their way arrive sooner than an answer of the leader site; waiting longer is not worth it.
    private static readonly TimeSpan ForwardAfter = TimeSpan.FromMilliseconds(100);

    /// <summary>Answers a query; of a paged one, the first page. A local read of one key completes on the caller's thread.</summary>
    /// <exception cref="ServerException">It was refused, or could not be answered before the deadline.</exception>
    public async ValueTask<ReadResult> ExecuteAsync(Call call, ByteString table, Query query, Recency recency)
    {
        access.Authorize(call, table, query);
        recency = await PrepareAsync(call, table, query, recency);
        ReadResult result = recency.Consistency == ReadConsistency.Global || call.IsFromSite
            ? await RouteAsync(call, table, query, recency)
            : await local.ReadAsync(call, table, query, recency);
        sessions.ThrowIfGivenUp(call, table, recency.MinRevision);
        sessions.Note(call, table, result.Header);
        return result;
    }

    /// <summary>Sends all pages of a range, which show one revision. The next page is read when the one before was sent.</summary>
    /// <param name="send">Sends a page. The call's session has seen the revision before the first one.</param>
    public async Task<ReadOrigin> IterateAsync(
        Call call, ByteString table, Query.Paged query, Recency recency, Func<ReadResult, CancellationToken, Task> send)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.Of(table.ToStringUtf8(), query));
        recency = await PrepareAsync(call, table, query, recency);
        return router.Forwards(call) && recency.Consistency == ReadConsistency.Global
            ? await leaderSite.IterateAsync(router.Prepare(call, table, comparesHistory: false), query, recency.MinRevision, SendAsync)
            : await local.IterateAsync(call, table, query, recency, SendAsync);

        Task SendAsync(ReadResult page, CancellationToken cancellationToken)
        {
            reauthorize();
            sessions.ThrowIfGivenUp(call, table, recency.MinRevision);
            sessions.Note(call, table, page.Header);
            return send(page, cancellationToken);
        }
    }

    /// <returns>What the read requires, given its session and this site's role. Only a global read is forwarded.</returns>
    private async ValueTask<Recency> PrepareAsync(Call call, ByteString table, Query query, Recency recency)
    {
        traffic.CountRead();
        hotKeys.Count(table, query);
        if (tables.FindReplaced(table) is { } replaced && IsRecentEnough(replaced, query, recency) && !call.IsFromSite
            && sessions.Allows(call, table, replaced))
        {
            if (query is Query.Paged range)
                Validation.ThrowOnForm(table, range.Range);
            return recency with { ReplacedGroup = replaced.Group.GroupId };
        }

        long least = Math.Max(recency.MinRevision, await sessions.BeginAsync(call, table));
        if (query is Query.Paged paged)
        {
            Validation.ThrowOnForm(table, paged.Range);
            least = Math.Max(least, paged.Revision);
        }

        recency = recency with { MinRevision = least };
        // An earlier revision is the same at every site, so the leader site need not be asked.
        if (query.Revision > 0 && query is Query.Paged)
            return leadership.Leads ? recency : recency with { Consistency = ReadConsistency.Local };
        if (query.Revision > 0 && recency.Consistency == ReadConsistency.Global
            && query.Revision <= tables.Find(table)?.Group.Reader.Revision)
            return recency with { Consistency = ReadConsistency.Site };

        bool lags = recency.Consistency != ReadConsistency.Global && !leadership.Leads && call.AllowsForwarding
            && !await CatchesUpAsync(table, recency, call.Cancellation);
        return lags ? recency with { Consistency = ReadConsistency.Global } : recency;
    }

    /// <summary>A replaced table gets no more changes, so only a read that needs none can use it.</summary>
    private static bool IsRecentEnough(ServedTable replaced, Query query, Recency recency) =>
        Freshness.NeedsNoWait(recency with { MinRevision = Math.Max(recency.MinRevision, query.Revision) }, replaced);

    private ValueTask<ReadResult> RouteAsync(Call call, ByteString table, Query query, Recency recency) => router.RunAsync(
        call,
        table,
        deadline => local.WaitAndReadAsync(call, tables.Get(table), query, recency, deadline),
        deadline => ForwardAsync(call, table, query, recency, deadline));

    /// <summary>
    /// Clients under etcd's rules have no session that would notice a leader site with another history, or make their next local read wait
    /// for what they have seen. So the histories are compared, and the answer waits until this node has its revision, as that of a write.
    /// </summary>
    private async Task<ReadResult> ForwardAsync(Call call, ByteString table, Query query, Recency recency, CallDeadline deadline)
    {
        ForwardedCall forwarded =
            router.Prepare(call, table, comparesHistory: !query.IsBasic()).CheckCompares((query as Query.Transaction)?.Command);
        ReadResult result = await leaderSite.ReadAsync(forwarded, query, recency.MinRevision, deadline);
        try
        {
            if (call.HasEtcdRules && !forwarded.IsToGoRegatta)
                await catchUp.WaitAsync(table, result.Header, deadline.Token);
            return result;
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.NotArrived($"the leader site has revision {result.Header.Revision} of the table, and this node does not");
        }
    }

    /// <summary>
    /// Waits briefly for the revision. It does not wait for a bound on staleness: that takes as long as a forwarded read.
    /// </summary>
    private async ValueTask<bool> CatchesUpAsync(ByteString name, Recency recency, CancellationToken cancellationToken)
    {
        // If the table is unknown or damaged here, the read itself reports that.
        if (tables.Find(name) is not { } table)
            return true;
        if (!table.HasArrived)
            return false;
        if (recency.MaxStalenessMs > 0 && !freshness.IsMet(recency.MaxStalenessMs, table))
            return false;
        if (recency.MinRevision <= table.Group.Reader.Revision)
            return true;

        using TimeLimit limit = new(ForwardAfter, time, cancellationToken);
        try
        {
            await table.Group.WaitForRevisionAsync(recency.MinRevision, limit.Token);
            return true;
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            return false;
        }
    }
}
