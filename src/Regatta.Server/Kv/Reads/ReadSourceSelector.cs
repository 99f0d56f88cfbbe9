using Google.Protobuf;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Replication.Routing;

namespace Regatta.Server.Kv.Reads;

/// <param name="Redirect">Null if the table has none.</param>
/// <param name="Requirement">The freshness that the request and its session need. It names the old table if that serves the read.</param>
internal readonly record struct ReadSource(ReadRedirect? Redirect, FreshnessRequirement Requirement);

/// <summary>
/// Chooses the table that serves a read: the one that the client has named, the target of its redirect, or the old table while this node
/// still fetches a replacement. Thread-safe.
/// </summary>
internal sealed class ReadSourceSelector(
    ServedTables tables, IReadSources sources, IRedirectCheck redirects, ReplacedTableReads replacedReads, SessionConsistency sessions,
    LeaderSiteRouter router, ILeaderSiteForwarder leaderSite, WriteGate gate, IEnumerable<IUpstreamReadBarrier> upstreamBarriers,
    CallDeadlinePool deadlines, TimeProvider time)
{
    private readonly IUpstreamReadBarrier[] _upstreamBarriers = [.. upstreamBarriers];

    /// <summary>May wait for the table, or for what the session has seen of it, to reach this node.</summary>
    public async ValueTask<ReadSource> ChooseAsync(Call call, ByteString table, Query query, FreshnessRequirement requirement)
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
        if (served is null && NeedsLeaderSiteIfMissing(call, requirement))
            requirement = requirement with { Consistency = ReadConsistency.Global };
        if (served is null && NeedsLatestCatalogue(requirement))
        {
            using CallDeadline deadline = deadlines.Start(call);
            served = await router.CatchUpAndFindAsync(table, deadline);
        }

        if (served?.Predecessor is not null)
        {
            ReadSource? oldTable = await TryChooseReplacedAsync(call, table, served, query, requirement);
            if (oldTable is not null)
                return oldTable.Value;
        }

        if (served is not null)
            await redirects.RefreshIfDoubtfulAsync(call, table, served, Math.Max(requirement.MinRevision, query.Revision));
        bool seesLatestRevision = requirement.Consistency == ReadConsistency.Global && query.ReportsLatestRevision;
        long sessionRevision = await sessions.WaitForSessionTableAsync(call, table, seesLatestRevision);
        long minRevision = Math.Max(requirement.MinRevision, sessionRevision);
        if (query is Query.Paged paged)
        {
            RequestValidation.ThrowIfMalformed(table, paged.Range);
            minRevision = Math.Max(minRevision, paged.Revision);
        }

        // Look the table up again: the session check might have waited for a newer table of the same name.
        if (call.Session is not null)
            served = tables.Find(table);
        bool needsLocalRevision = minRevision > 0 && requirement.Consistency != ReadConsistency.Global;
        if (served is null && needsLocalRevision && tables.Snapshot.FindFault(table.Span) is null)
            served = await FindOrWaitForTableAsync(call, table, query);
        return new ReadSource(sources.FindRedirectFor(call, served), requirement with
        {
            MinRevision = minRevision,
            RequestedMinRevision = requirement.MinRevision,
            SessionRevision = sessionRevision,
        });
    }

    /// <param name="snapshot">The tables that this node served when the read began.</param>
    /// <returns>Null unless the read might have failed because another table should have served it.</returns>
    public ReadRetry? FindRetry(Call call, ByteString table, ServedTableSet snapshot, in ReadSource source, Exception failure) =>
        redirects.FindRetry(call, table, source.Redirect, failure) ?? replacedReads.FindRetry(snapshot, table, source.Requirement, failure);

    private static bool NeedsLeaderSiteIfMissing(Call call, in FreshnessRequirement requirement) =>
        requirement.MaxStalenessMs > 0 || (requirement.MinRevision > 0 && call.AllowsForwarding);

    private bool NeedsLatestCatalogue(in FreshnessRequirement requirement) => requirement.Consistency switch
    {
        ReadConsistency.Local => false,
        ReadConsistency.Site => true,
        _ => gate.IsLeaderSite,
    };

    /// <returns>Null if the old table is gone, or if the read needs the replacement.</returns>
    private async ValueTask<ReadSource?> TryChooseReplacedAsync(
        Call call, ByteString table, ServedTable replacement, Query query, FreshnessRequirement requirement)
    {
        ServedTable? replaced = tables.FindReplaced(table);
        if (replaced is null || call.IsFromSite)
            return null;
        ReadRedirect? redirect = sources.FindRedirect(replaced);
        if (!sessions.CanReadReplaced(call, table, replaced))
            return null;
        FreshnessRequirement? remaining =
            await replacedReads.AdmitOldTableReadAsync(call, replacement, redirect?.Target ?? replaced, query, requirement);
        if (remaining is null)
            return null;

        if (query is Query.Paged paged)
            RequestValidation.ThrowIfMalformed(table, paged.Range);
        // The pipeline checks revisions against the replacement, which does not know the breaks of the old table.
        foreach (long revision in (long[])[requirement.MinRevision, (query as Query.Paged)?.Revision ?? 0])
        {
            if (revision > 0)
                sessions.ThrowIfDiscarded(call, table, replaced, revision);
        }

        if (redirect?.Target is not null)
            return new ReadSource(redirect, remaining.Value);
        return new ReadSource(redirect, remaining.Value with { ReplacedGroupId = replaced.Group.GroupId });
    }

    private ValueTask<ServedTable?> FindOrWaitForTableAsync(Call call, ByteString table, Query query) => router.RunAsync(
        call, table, _ => new(tables.Find(table)), deadline => WaitForTableAsync(call, table, query, deadline));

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

        bool isKnown = await ChangeWaiter.TryWaitUntilAsync(IsKnown, time, deadline.Token);
        if (!isKnown)
            throw deadline.NotArrivedError($"the table has not been replicated to this node yet, and {reason}");
        return tables.Find(table);
    }
}
