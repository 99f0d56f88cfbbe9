using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.Staleness;
using Presence = Regatta.Protocol.V1Ext.RevisionAtSite.Types.Presence;

namespace Regatta.Server.Health.Checks;

/// <summary>Uses the sites' status reports to determine which sites have a revision. Thread-safe.</summary>
/// <remarks>
/// A site has revision R if it reports a revision P &gt;= R, and its hash of the table's history up to P matches this node's. Comparing
/// revision numbers is not enough, because after a recovery two sites can reach the same number through different writes.
/// </remarks>
internal sealed class RevisionPropagationCheck(
    Authorizer access, ServedTables served, SiteHealthQueries reports, TablePositionTracker positions, SiteLeadership leadership,
    IReadSources sources, IEnumerable<IRevisionVisibility> visibility, AccessPolicyCache policies, SiteNodeRegistry registry,
    WitnessLease lease, ReadFreshnessGate freshness, CallDeadlinePool deadlines, ServerOptions options, TimeProvider time)
{
    private const uint MaxWaitMs = 60_000;

    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(250);

    /// <summary>Also returns each site's status if the request's wait time is up.</summary>
    /// <exception cref="ServerException">The revision is not part of the table's history here, or a pattern matches no site.</exception>
    public async Task<RevisionSitesResponse> WaitForSitesAsync(Call call, RevisionSitesRequest request)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.OnAnyKey(AccessRights.Read, request.Table.DecodeName()));
        long startedAt = time.GetTimestamp();
        ulong revision = request.Revision == 0 ? (ulong)sources.LatestHeader(served.Get(request.Table)).Revision : request.Revision;
        while (true)
        {
            RevisionSitesResponse reply = await CheckSitesAsync(request, revision, call.Cancellation);
            if (reply.IsConfirmed && lease.Witnesses is not null)
                reply = await ConfirmWitnessLeaseAsync(call, request, revision);
            reauthorize();
            if (reply.IsConfirmed || time.GetElapsedTime(startedAt).TotalMilliseconds >= Math.Min(request.WaitMs, MaxWaitMs))
                return reply;
            await Task.Delay(PollInterval, time, call.Cancellation);
        }
    }

    /// <summary>Returns the reason why a revision cannot be looked up, or null if the revision is part of the table's history.</summary>
    public static string? ValidateRevision(ITableReader table, ulong requested)
    {
        if (!table.RevisionScheme.OwnsRevision((long)requested))
            return $"revision {requested} is not a revision of this site's ring (each release ring has its own revisions); ask at the site "
                + "where you read it";
        if (requested > (ulong)table.Revision)
            return $"this node has the table only up to revision {table.Revision}; check the number, or ask at the leader site";
        if (!table.MayHaveDiscarded((long)requested))
            return null;
        return $"revision {requested} may have been discarded in a recovery; ask about {table.Break.Revision} or a later one";
    }

    /// <summary>This node must have the revision too, because the site's history is compared with its own.</summary>
    public static RevisionAtSite GetPresence(SiteReport site, string table, long incarnation, ITableReader local, ulong revision)
    {
        (Presence presence, string reason) = site.Positions.FirstOrDefault(position => position.Table == table) switch
        {
            _ when HealthDiagnosis.IsSilent(site) => (Presence.Unknown, "no recent report from the site"),
            null => (Presence.Unknown, "waiting for the site to report on this table"),
            { Incarnation: 0 } => (Presence.Absent, "the site does not have the table"),
            var remote when remote.Incarnation != (ulong)incarnation => (Presence.Unknown, "the site has a different table of this name"),
            var remote when remote.Revision < revision => (Presence.Absent, $"last reported revision {remote.Revision}"),
            var remote => CompareHistories(remote, local),
        };
        return new RevisionAtSite { Id = site.Id, Name = site.Name, Presence = presence, Reason = reason };
    }

    /// <summary>
    /// Confirms that the leader site still holds its lease from the witnesses, by waiting for a fresh watermark from it. Call this after
    /// the other sites have reported that they have the revision.
    /// </summary>
    /// <remarks>
    /// Their reports alone are not enough, because a forced promotion might have collected their data before the revision arrived. A valid
    /// lease rules this out: a promotion collects data only after the lease has ended.
    /// </remarks>
    private async Task<RevisionSitesResponse> ConfirmWitnessLeaseAsync(Call call, RevisionSitesRequest request, ulong revision)
    {
        using CallDeadline deadline = deadlines.Start(call);
        try
        {
            await freshness.WaitAsync(
                new FreshnessRequirement(ReadConsistency.Local, MaxStalenessMs: 1), served.Get(request.Table), deadline);
        }
        catch (ServerException e) when (e.Error.Kind == ErrorKind.Unavailable)
        {
            throw new ServerException(
                ErrorKind.Unavailable,
                "the requested sites have this revision, but it could still be lost, "
                + "because the leader site has not confirmed that it still leads; try again, or check `regatta status`");
        }

        // Check again which sites have the revision. The wait above also succeeds if another site has just been promoted, and that
        // promotion might have discarded the revision.
        return await CheckSitesAsync(request, revision, call.Cancellation);
    }

    /// <summary>Does not wait for lagging sites, and does not check authorization.</summary>
    public async Task<RevisionSitesResponse> CheckSitesAsync(
        RevisionSitesRequest request, ulong revision, CancellationToken cancellationToken)
    {
        ServedTable requested = served.Get(request.Table);
        // A ring table starts as a copy of the staged table at RingForkRevision. Only later revisions are looked up in it.
        ServedTable table =
            sources.GetReadSource(requested) is var ring && revision > (ulong)ring.Group.Reader.RevisionScheme.RingForkRevision
                ? ring
                : requested;
        positions.Track(table.Name);
        await reports.FetchAsync(cancellationToken);
        ITableReader reader = table.Group.Reader;
        if (ValidateRevision(reader, revision) is { } error)
            throw new ServerException(ErrorKind.OutOfRange, error);

        SitesResponse fleet = reports.ListWithPositions();
        ILookup<ByteString, SiteNodeRecord> nodes = registry.RegisteredNodes().ToLookup(static node => CommandProtoMapper.Id(node.Site));
        RevisionAtSite[] results =
        [
            new() { Id = CommandProtoMapper.Id(leadership.SiteId), Name = options.ClusterName, Presence = Presence.Present },
            .. fleet.Sites.Skip(1).Select(CheckSite),
        ];
        RevisionSitesResponse reply = SitePatterns.BuildResponse(results, request.Sites, requested.Name, fleet.IsPartial);
        reply.Revision = revision;
        return reply;

        RevisionAtSite CheckSite(SiteReport site)
        {
            if (CheckExcluded(site, nodes[site.Id], table.Name) is { } excluded)
                return excluded;
            if (table != requested && CheckOtherRevisions(site, requested) is { } unknown)
                return unknown;
            return GetPresence(site, table.Name, table.Incarnation.Number, reader, revision);
        }
    }

    /// <summary>
    /// Returns an Excluded result if the site lacks the table and is not allowed to have it; otherwise null. The permission is looked up in
    /// the catalogue, so that nobody waits for a revision to reach such a site, even if it has stopped sending health reports.
    /// </summary>
    private RevisionAtSite? CheckExcluded(SiteReport site, IEnumerable<SiteNodeRecord> nodes, string table)
    {
        IEnumerable<Caller> identities = nodes.Where(static node => node.Who is not null)
            .Select(SitePlacements.IdentityOf).DefaultIfEmpty(Caller.FromSiteName(site.Name));
        bool hasTable = site.Leads || site.Positions.Any(position => position.Table == table && position.Incarnation != 0);
        if (hasTable || identities.Any(identity => policies.Policy.CanReplicate(identity, table)))
            return null;
        return new RevisionAtSite
        {
            Id = site.Id,
            Name = site.Name,
            Presence = Presence.Excluded,
            Reason = "the site is not allowed to have the table",
        };
    }

    /// <summary>Returns an Unknown result if the site's clients see other revisions of the table than ours; otherwise null.</summary>
    private RevisionAtSite? CheckOtherRevisions(SiteReport site, ServedTable table)
    {
        foreach (IRevisionVisibility rule in visibility)
        {
            if (rule.ExplainOtherRevisions(table, site.Name) is { } reason)
                return new RevisionAtSite { Id = site.Id, Name = site.Name, Presence = Presence.Unknown, Reason = reason };
        }

        return null;
    }

    private static (Presence, string) CompareHistories(TablePosition remote, ITableReader local)
    {
        if (remote.Revision > (ulong)local.Revision)
            return (Presence.Unknown, "the site is ahead of this node; ask there");
        if (local.ReadChainHash((long)remote.Revision) is not { Found: true } read)
            return (Presence.Unknown, "the site is too far behind to compare histories");
        if (remote.Revision == 0 || WireBytes.EncodeHash(read.Chain.Value) == remote.ChainHash)
            return (Presence.Present, "");
        return (Presence.Unknown, "the site's history differs from this node's");
    }
}
