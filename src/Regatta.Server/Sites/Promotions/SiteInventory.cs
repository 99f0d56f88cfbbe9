using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.FollowerSite;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Staleness;
using Regatta.Tables;

namespace Regatta.Server.Sites.Promotions;

/// <summary>The result of asking a node of another site which revisions it has.</summary>
/// <param name="Site">The name of its site, for the operator.</param>
/// <param name="Answer">The node's answer. Null if it did not answer, or if its site is skipped or not trusted.</param>
/// <param name="Problem">Why there is no answer.</param>
internal sealed record AskedNode(Uri Address, string Site, InventoryResponse? Answer, string Problem = "")
{
    /// <summary>
    /// The node's answer, if <c>SiteTrust</c> does not allow the promotion to take data from its site. It is used only to inform the
    /// operator.
    /// </summary>
    public InventoryResponse? Claim { get; init; }
}

/// <summary>
/// Reports the revision that each table has reached on this node, and collects the same information from the nodes of other sites for a
/// promotion. Thread-safe.
/// </summary>
internal sealed class SiteInventory(
    TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, SiteFollower follower, EpochGossip gossip,
    PromotionRights rights, Freshness freshness, SiteFollowing following, IRemoteSites sites, ServerOptions options,
    RoundTrips trips, SharedAddress shared, TimeProvider time)
{
    // How long a promotion waits for another site to answer. Kept short, because no writes are possible until the promotion ends.
    private static readonly TimeSpan AskTimeout = TimeSpan.FromSeconds(3);

    /// <summary>Answers another site with the tables of the node that its request is for.</summary>
    /// <param name="mayHave">Returns whether the asking site may know about the named table. Other tables are left out.</param>
    public async Task<InventoryResponse> AnswerAsync(InventoryRequest request, Func<string, bool> mayHave, CancellationToken token)
    {
        InventoryResponse reply = shared.IsForPeer(request.NodeId)
            ? (await shared.ForwardAsync(request.NodeId, new() { Inventory = request }, token)).Inventory
            : Local();
        InventoryTable[] allowed = [.. reply.Tables.Where(table => mayHave(table.Name))];
        reply.Tables.Clear();
        reply.Tables.AddRange(allowed);
        return reply;
    }

    /// <summary>Lists this node's tables and their revisions, without asking other nodes.</summary>
    public InventoryResponse Local()
    {
        CatalogueState state = catalogue.Read();
        InventoryResponse reply = new()
        {
            Node = gossip.Self,
            Leads = leadership.Leads,
            Catalogue = Row(LeaderSiteTables.Catalogue, CatalogueKeys.CatalogueIncarnation, catalogue.Group, served.HasCatalogue),
        };
        reply.Tables.AddRange(state.Tables.Select(Row));
        return reply;
    }

    /// <summary>
    /// Lists this node's tables and their revisions. Each entry also says how far the table had advanced at the leader site, using the
    /// highest revision that any node of this site has heard of.
    /// </summary>
    public async Task<InventoryResponse> OwnAsync(CancellationToken cancellationToken)
    {
        Dictionary<string, ulong> heard = (await following.AllAsync(cancellationToken)).Tables
            .ToDictionary(static table => table.Name, static table => table.Following.LeaderRevision);
        InventoryResponse own = Local();
        foreach (InventoryTable table in own.Tables.Prepend(own.Catalogue))
            table.LeaderRevision = Math.Max(table.LeaderRevision, heard.GetValueOrDefault(table.Name));
        return own;
    }

    /// <summary>Asks all known nodes of other sites which revision of each table they have.</summary>
    /// <param name="before">The nodes that have already been asked. They are not asked again.</param>
    /// <param name="skipped">The names of the sites to ignore.</param>
    /// <exception cref="ServerException">
    /// A trusted site (see <c>SiteTrust</c>) refused the request, which means that it would not follow this site after a promotion.
    /// </exception>
    public async Task<AskedNode[]> AskAsync(IEnumerable<AskedNode> before, IList<string> skipped, CancellationToken cancellationToken)
    {
        SiteTrust trust = Trust();
        // Do not ask this site's own addresses, but count an address as ours only if a trusted node registered it. Otherwise an attacker
        // could hide another site by registering that site's address under our site id.
        ILookup<bool, SiteNodeRecord> isOwn = catalogue.SiteNodes().ToLookup(node => node.Site == leadership.Site);
        IEnumerable<Uri> own = isOwn[true].Where(rights.MayLead).Select(static node => new Uri(node.Address));
        IEnumerable<(Uri Address, string Site)> nodes = isOwn[false].OrderByDescending(rights.MayLead)
            .Select(static node => (Address: new Uri(node.Address), Site: node.Name))
            .Concat(options.ReplicationLeaderAddress.Select(static address => (Address: address, Site: address.Authority)))
            .ExceptBy(before.Select(static node => node.Address).Concat(own), static node => node.Address);
        ILookup<Uri, SiteNodeRecord> byAddress = isOwn[false].ToLookup(static node => new Uri(node.Address));
        return await Task.WhenAll(
            from node in nodes
            let listed = byAddress[node.Address]
            from target in listed.Select(record => SharedAddress.TargetOf(record, listed)).Distinct().DefaultIfEmpty()
            select AskAsync(node.Address, target, node.Site, trust, skipped, cancellationToken));
    }

    /// <summary>
    /// Compares this node's table revisions with those of the other sites that are trusted under the current access rules.
    /// </summary>
    /// <param name="trusted">The names of additional sites that the operator has chosen to trust.</param>
    /// <exception cref="ServerException">A name in <c>trusted</c> does not belong to any site that was asked.</exception>
    public KnownCopies Compare(InventoryResponse own, IEnumerable<AskedNode> others, IList<string> trusted)
    {
        SiteTrust trust = Trust();
        AskedNode[] judged = [.. others.Select(node => trust.Judge(node, trusted))];
        return trusted.Except(judged.Select(static node => node.Site)).FirstOrDefault() is { } unknown
            ? throw ServerError.Invalid($"--trust-sites names '{unknown}', which is not among the sites that this site tried to contact; "
                + "use a name shown by `regatta site promote --force --dry-run`").ToException()
            : new KnownCopies(own, judged);
    }

    private SiteTrust Trust() => catalogue.Read(view => new SiteTrust(view, rights.Own is not null, options.ReplicationLeaderAddress));

    private async Task<AskedNode> AskAsync(
        Uri address, ulong target, string site, SiteTrust trust, IList<string> skipped, CancellationToken cancellationToken)
    {
        const string Skipped = "it is skipped";
        site = trust.UntrustedName(address) ?? site;
        if (skipped.Contains(site))
            return new AskedNode(address, site, null, Skipped);
        TimeSpan patience = trips.Patience(address, AskTimeout, trips: 4);
        using TimeLimit limit = new(patience, time, cancellationToken);
        try
        {
            InventoryResponse answer = await sites.InventoryAsync(
                address, new InventoryRequest { HistoryId = CommandMessages.Id(catalogue.History), NodeId = target }, limit.Token);
            if (answer.Node is null || answer.Catalogue is null)
                throw new InvalidDataException("the answer is incomplete");
            // Parse the epochs now, so that a malformed one invalidates only this answer instead of failing the whole promotion.
            foreach (InventoryTable table in answer.Tables.Prepend(answer.Catalogue))
                _ = CommandMessages.Read(table.Epoch);
            site = trust.UntrustedName(address) ?? SiteNodeRecord.NameOf(CommandMessages.Id(answer.Node.Site), answer.Node.SiteName);
            return skipped.Contains(site) ? new AskedNode(address, site, null, Skipped) : new AskedNode(address, site, answer);
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.Refused)
        {
            // A refusal aborts the promotion only if it comes from a trusted site. An untrusted site must not be able to block a promotion.
            return trust.UntrustedName(address) is not null
                ? new AskedNode(address, site, null, $"it refuses this site ({e.Message})")
                : throw ServerError.Precondition(
                    $"cannot promote this site: site {site} is running, but refused to list its tables ({e.Message}); "
                    + $"nothing was changed. Site {site} would not follow the new leader site, so two sites could accept writes. "
                    + $"Promote another site, or accept that risk with `regatta site promote --force --skip-sites {site}`").ToException();
        }
        catch (Exception e) when (e is LeaderSiteException or InvalidDataException or OperationCanceledException)
        {
            cancellationToken.ThrowIfCancellationRequested();
            string cause = e is OperationCanceledException ? $"no answer within {patience.TotalSeconds:0} s" : e.Message;
            return new AskedNode(address, site, null, $"it does not answer at {address.Authority} ({cause})");
        }
    }

    private InventoryTable Row(CatalogueTable listed)
    {
        if (served.Snapshot.Find(listed.Name) is not { Group.Withheld: null } table || table.Incarnation.Number != listed.Number
            || table.FindDamage() is not null)
            return new InventoryTable { Name = listed.Name, Incarnation = (ulong)listed.Number };
        InventoryTable row = Row(table.Name, listed.Number, table.Group, table.HasArrived);
        row.LeaderRevision = Math.Max(row.LeaderRevision, (ulong)(table.Freshness.Latest?.Revision ?? 0));
        if (freshness.Staleness(table) is { } staleness)
            row.StalenessMs = (ulong)Freshness.Milliseconds(staleness);
        return row;
    }

    private InventoryTable Row(string name, long number, ITableGroup group, bool hasArrived)
    {
        // Read the epoch before the revision. In the opposite order, a concurrent change could pair a new epoch with an old revision.
        Core.SiteEpoch epoch = group.Reader.Epoch;
        return new InventoryTable
        {
            Name = name,
            Incarnation = (ulong)number,
            Epoch = CommandMessages.Of(epoch),
            Revision = (ulong)group.Reader.Revision,
            HasArrived = hasArrived,
            LeaderRevision = (ulong)(follower.Status(group.GroupId)?.LeaderSiteRevision ?? 0),
        };
    }
}
