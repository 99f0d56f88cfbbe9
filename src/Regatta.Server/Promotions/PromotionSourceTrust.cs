using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;

namespace Regatta.Server.Promotions;

/// <summary>
/// Decides, from one state of the catalogue, which sites a forced promotion can take data from. Anyone with access to a site's disks can
/// rewrite its tables and rules. So when TLS and access rules are in use, only these are trusted: sites with the right <c>promote</c>, this
/// site's configured upstreams, and sites that the operator names. Immutable.
/// </summary>
/// <remarks>See docs/design/security.md#trust-in-a-forced-promotion.</remarks>
internal sealed class PromotionSourceTrust(ITableView catalogue, bool hasTls, IReadOnlyCollection<Uri> upstreams)
{
    private readonly AccessPolicy _policy = hasTls ? AccessRecords.Read(catalogue) : AccessPolicy.Unrestricted;

    private readonly ILookup<Uri, SiteNodeRecord> _certifiedNodes =
        TableCatalogue.AddressableSiteNodes(catalogue).Where(static node => node.Who is not null)
            .ToLookup(static node => new Uri(node.Address));

    private readonly HashSet<(string Name, long Number)> _catalogueTables =
        [.. CatalogueState.Read(catalogue).Tables.Select(static table => (table.Name, table.IncarnationNumber))];

    /// <summary>
    /// Checks whether the site at an address is trusted, and returns its name if it is not. The name comes from the site's certificate, so
    /// the site cannot pose as another. If only a relay has stated that name, the result is the address.
    /// </summary>
    /// <returns>Null if the site at the address is trusted.</returns>
    public string? GetNameIfUntrusted(Uri address)
    {
        if (_policy.IsUnrestricted || upstreams.Contains(address))
            return null;
        return FindNode(address) switch
        {
            null => address.Authority,
            var node when HasPromoteRight(node) => null,
            { ClaimedBy: not null } => address.Authority,
            var node when SitePlacements.IdentityOf(node).HasName(node.SiteName) => node.SiteName,
            var node => node.Who is { Length: > 0 } name ? name : address.Authority,
        };
    }

    /// <summary>
    /// Filters the list of tables that a node has reported, keeping only those that a forced promotion may take from it. If the node's site
    /// is not trusted, the result has a null <c>Response</c>.
    /// </summary>
    /// <param name="trustedSites">The names of additional sites that the operator trusts.</param>
    public InventoryResult Filter(InventoryResult node, IList<string> trustedSites)
    {
        if (node.Response is not { } response || node.Caller is not null)
            return node;
        SiteNodeRecord? record = FindNode(node.Address);
        // If any site is restricted to certain tables, do not trust unregistered addresses. Such an address might belong to a restricted
        // site that has been removed, or that registered under another address.
        if (record is null && !_policy.PlacementsBySitePattern.IsEmpty)
            return node with { Response = null, Error = $"it is not trusted, because no site has registered {node.Address.Authority}" };
        if (record is not null && PlacementOf(record) is { } limit)
            response = RestrictTo(limit, response);
        if (GetNameIfUntrusted(node.Address) is { } name && !trustedSites.Contains(name))
            return node with { Site = name, Response = null, UntrustedResponse = response };
        return node with { Response = response };
    }

    /// <summary>
    /// Returns the node registered at an address, or the most privileged one if there are several. A site gains nothing by registering
    /// another site's address, because it cannot answer calls to that address.
    /// </summary>
    private SiteNodeRecord? FindNode(Uri address) =>
        _certifiedNodes[address].MaxBy(node => (HasPromoteRight(node), node.ClaimedBy is null, PlacementOf(node) is null));

    private bool HasPromoteRight(SiteNodeRecord node) => _policy.Grants(node.ProvenIdentity, AccessRights.Promote);

    private Placement? PlacementOf(SiteNodeRecord node) => _policy.FindPlacement(SitePlacements.IdentityOf(node));

    /// <summary>
    /// Filters the table list reported by a site that may store only certain tables. Only those tables are kept, and the catalogue is
    /// ignored. Otherwise the site could supply forged tables, or a catalogue that lifts its restriction.
    /// </summary>
    private InventoryResponse RestrictTo(Placement limit, InventoryResponse response) => new()
    {
        Node = response.Node,
        Catalogue = new() { Name = LeaderSiteTables.CatalogueTableName },
        Tables =
        {
            response.Tables.Where(table => limit.Covers(table.Name) && _catalogueTables.Contains((table.Name, (long)table.Incarnation))),
        },
    };
}
