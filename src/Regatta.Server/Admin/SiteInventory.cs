using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.FollowerSite;
using Regatta.Server.Options;
using Regatta.Server.Sites;
using Regatta.Server.Staleness;
using Regatta.Tables;

namespace Regatta.Server.Admin;

/// <summary>What a node of another site has answered to the question which revisions it has.</summary>
/// <param name="Site">The name of its site, for the operator.</param>
/// <param name="Answer">Null: there is none, or the operator skips the site.</param>
/// <param name="Problem">Why there is no answer.</param>
internal sealed record AskedNode(Uri Address, string Site, InventoryResponse? Answer, string Problem = "");

/// <summary>Lists which revisions this node has, and asks the nodes of other sites for theirs. Thread-safe.</summary>
internal sealed class SiteInventory(
    TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, SiteFollower follower, EpochGossip gossip,
    SitePlacements placements, Freshness freshness, SiteFollowing following, IRemoteSites sites, ServerOptions options,
    TimeProvider time)
{
    // Writes wait while a lost site does not answer.
    private static readonly TimeSpan AskTimeout = TimeSpan.FromSeconds(3);

    public Task<InventoryResponse> LocalAsync(CancellationToken cancellationToken) => LocalAsync(static _ => true, cancellationToken);

    /// <param name="mayHave">The tables that the asking site may know about.</param>
    public async Task<InventoryResponse> LocalAsync(Func<string, bool> mayHave, CancellationToken cancellationToken)
    {
        CatalogueState state = await catalogue.ReadAsync(cancellationToken);
        InventoryResponse reply = new()
        {
            Node = gossip.Self,
            Leads = leadership.Leads,
            Catalogue = Row(LeaderSiteTables.Catalogue, CatalogueKeys.CatalogueIncarnation, catalogue.Group, served.HasCatalogue),
        };
        reply.Tables.AddRange(state.Tables.Where(table => mayHave(table.Name)).Select(Row));
        return reply;
    }

    /// <summary>This node's inventory, with what the other nodes of this site have heard of the leader site's revisions.</summary>
    public async Task<InventoryResponse> OwnAsync(CancellationToken cancellationToken)
    {
        Dictionary<string, ulong> heard = (await following.AllAsync(cancellationToken)).Tables
            .ToDictionary(static table => table.Name, static table => table.Following.LeaderRevision);
        InventoryResponse own = await LocalAsync(cancellationToken);
        foreach (InventoryTable table in own.Tables.Prepend(own.Catalogue))
            table.LeaderRevision = Math.Max(table.LeaderRevision, heard.GetValueOrDefault(table.Name));
        return own;
    }

    /// <summary>Asks all known nodes of other sites, except for those that were asked before.</summary>
    /// <param name="skipped">Names of sites whose answers do not count.</param>
    public Task<AskedNode[]> AskAsync(IEnumerable<AskedNode> before, IList<string> skipped, CancellationToken cancellationToken)
    {
        ILookup<bool, SiteNodeRecord> isOwn = catalogue.SiteNodes().ToLookup(node => node.Site == leadership.Site);
        IEnumerable<(Uri Address, string Site)> nodes = isOwn[false]
            .Select(static node => (Address: new Uri(node.Address), Site: NameOf(node.Site, node.SiteName)))
            .Concat(options.ReplicationLeaderAddress.Select(static address => (Address: address, Site: address.Authority)))
            .ExceptBy(
                before.Select(static node => node.Address).Concat(isOwn[true].Select(static node => new Uri(node.Address))),
                static node => node.Address);
        return Task.WhenAll(nodes.Select(node => AskAsync(node.Address, node.Site, skipped, cancellationToken)));
    }

    private static string NameOf(Guid site, string name) => name == ServerOptions.DefaultClusterName ? site.ToString("N") : name;

    private async Task<AskedNode> AskAsync(Uri address, string site, IList<string> skipped, CancellationToken cancellationToken)
    {
        const string Skipped = "it is skipped";
        if (skipped.Contains(site))
            return new AskedNode(address, site, null, Skipped);
        using TimeLimit limit = new(AskTimeout, time, cancellationToken);
        try
        {
            InventoryResponse answer = await sites.InventoryAsync(
                address, new InventoryRequest { HistoryId = CommandMessages.Id(catalogue.History) }, limit.Token);
            if (answer.Node is null || answer.Catalogue is null)
                throw new InvalidDataException("the answer is incomplete");
            site = NameOf(CommandMessages.Id(answer.Node.Site), answer.Node.SiteName);
            if (skipped.Contains(site))
                return new AskedNode(address, site, null, Skipped);
            return placements.IsUnidentified(address)
                ? new AskedNode(address, site, null, $"it is not trusted, because no site has registered {address.Authority}")
                : new AskedNode(address, site, Trusted(answer, address));
        }
        catch (Exception e) when (e is LeaderSiteException or InvalidDataException or OperationCanceledException)
        {
            cancellationToken.ThrowIfCancellationRequested();
            string cause = e is OperationCanceledException ? $"no answer within {AskTimeout.TotalSeconds} s" : e.Message;
            return new AskedNode(address, site, null, $"it does not answer at {address.Authority} ({cause})");
        }
    }

    /// <summary>A limited site may be stolen, and could offer a catalogue that lifts its limit, or content for other tables.</summary>
    private InventoryResponse Trusted(InventoryResponse answer, Uri address)
    {
        if (placements.LimitAt(address) is not { } limit)
            return answer;
        IEnumerable<InventoryTable> own =
            answer.Tables.Where(table => limit.Covers(table.Name) && catalogue.Find(table.Name)?.Number == (long)table.Incarnation);
        return new InventoryResponse { Node = answer.Node, Catalogue = new() { Name = LeaderSiteTables.Catalogue }, Tables = { own } };
    }

    private InventoryTable Row(CatalogueTable listed)
    {
        if (served.Snapshot.Find(listed.Name) is not { Group.Withheld: null } table || table.Incarnation.Number != listed.Number)
            return new InventoryTable { Name = listed.Name, Incarnation = (ulong)listed.Number };
        InventoryTable row = Row(table.Name, listed.Number, table.Group, table.HasArrived);
        row.LeaderRevision = Math.Max(row.LeaderRevision, (ulong)(table.Freshness.Latest?.Revision ?? 0));
        if (freshness.Staleness(table) is { } staleness)
            row.StalenessMs = (ulong)Freshness.Milliseconds(staleness);
        return row;
    }

    private InventoryTable Row(string name, long number, ITableGroup group, bool hasArrived)
    {
        // The epoch first: a later one with an earlier revision would name a state that never was.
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
