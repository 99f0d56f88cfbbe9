using System.Collections.Immutable;
using System.Diagnostics.CodeAnalysis;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Storage.DataDirectory;

namespace Regatta.Server.Leadership;

/// <summary>
/// The nodes of all sites and their addresses. The leader site records them in the catalogue, and every site reads them there. Thread-safe.
/// </summary>
internal sealed class SiteNodeRegistry(
    SiteLeadership leadership, TableCatalogue catalogue, NodeAddresses localAddresses, ServerOptions options, PromotionRights rights,
    WriteGate gate, NodeDirectory directory, TimeProvider time)
{
    private readonly NodeRegistrationQuota _registrationQuota = new(catalogue.AllSiteNodes);

    public bool HasAddress => localAddresses.ReplicationUrl is not null;

    /// <summary>Whether this site was recovered, but follows a later leader site that had this node's address, and so cannot run.</summary>
    public bool FollowsOwnAddress => leadership.Current is { RecoveredFromEpoch: not null, ClaimsLeadership: false } site
        && site.LatestEpoch.Site != site.SiteId && localAddresses.ReplicationUrl is { } address
        && AddressesOf(site.LatestEpoch.Site).Concat(site.AnnouncedLeaderSiteAddresses).Contains(address);

    public SiteNode Self => new()
    {
        Site = CommandProtoMapper.Id(leadership.SiteId),
        NodeId = (ulong)options.RaftNodeId,
        SiteName = options.ClusterName,
        Address = localAddresses.ReplicationUrl is { } address ? SiteAddress.Format(address) : "",
        CopyId = directory.CopyId,
    };

    /// <summary>Whether the catalogue has this node's <see cref="NodeDirectory.CopyId"/>.</summary>
    public bool IsCopyIdRegistered => (FindOwnRecord()?.CopyId ?? 0) == directory.CopyId;

    /// <summary>Whether the catalogue has this node's address and the name of its site.</summary>
    public bool IsAddressRegistered => HasOwnAddress(FindOwnRecord());

    /// <param name="checksIdentity">Whether the registered identity must also match the node's current certificate.</param>
    public bool IsRegistered(bool checksIdentity)
    {
        SiteNodeRecord? record = FindOwnRecord();
        return HasOwnAddress(record) && IsCopyIdRegistered && (!checksIdentity || HasLocalIdentity(record));
    }

    /// <summary>Returns the records of this site's nodes that have this copy id.</summary>
    public IEnumerable<SiteNodeRecord> FindRegistrations(ulong copyId) =>
        RegisteredNodes().Where(node => node.Site == leadership.SiteId && node.CopyId == copyId);

    /// <summary>Adds a copy id to the record of one of this site's nodes. Runs at the leader site.</summary>
    public Task RegisterCopyIdAsync(long nodeId, ulong copyId, CancellationToken cancellationToken)
    {
        SiteNodeRecord? record = FindLocalRecord(nodeId);
        if (!gate.HasPassedStartup || record is null || record.CopyId == copyId)
            return Task.CompletedTask;
        return catalogue.RegisterNodeAsync(record with { CopyId = copyId, CopyIdEpoch = catalogue.Epoch.Number }, cancellationToken);
    }

    /// <summary>Makes a node and its address known to all sites. Runs at the leader site.</summary>
    /// <param name="identity">The calling site, as named in its certificate. See <see cref="Call.CallingSite"/>.</param>
    /// <param name="claimedBy">See <see cref="SiteNodeRecord.ClaimedBy"/>.</param>
    /// <exception cref="InvalidDataException">The node's site id is malformed.</exception>
    public async Task RegisterAsync(SiteNode node, Caller? identity, string? claimedBy, CancellationToken cancellationToken)
    {
        Guid site = CommandProtoMapper.Id(node.Site);
        // Register this node first, so that any catalogue that lists a follower site also has the leader site's address.
        await RegisterSelfAsync(cancellationToken);
        // Other sites connect to the registered addresses. So a site that has no right to be promoted must not overwrite the address of a
        // site that has that right.
        bool isTrusted = rights.CheckPromoteRight(identity) is null;
        if (isTrusted || !IsProtected(site, (long)node.NodeId))
            await StoreAsync(node, identity, claimedBy, cancellationToken);
    }

    public Task RegisterSelfAsync(CancellationToken cancellationToken) =>
        localAddresses.ArePortsBound ? StoreAsync(Self, rights.LocalIdentity, claimedBy: null, cancellationToken) : Task.CompletedTask;

    public ImmutableArray<Uri> AddressesOf(Guid site) => [.. NodesOf(site).Select(static node => new Uri(node.Address))];

    /// <summary>Returns a site's nodes that have an address.</summary>
    public IEnumerable<SiteNodeRecord> NodesOf(Guid site)
    {
        SiteNodeRecord[] nodes = [.. catalogue.ReadNodesOfAllSites().Where(node => node.Site == site)];
        // Prefer nodes whose identity has the right to be promoted. Other entries might be forged, because any site can register a node
        // under another site's id.
        return nodes.Any(rights.MayLead) ? nodes.Where(rights.MayLead) : nodes;
    }

    public bool IsLocalSiteAddress(Uri address) => AddressesOf(leadership.SiteId).Contains(address);

    public ImmutableArray<SiteNodeRecord> AddressableNodes() => catalogue.ReadNodesOfAllSites();

    public ImmutableArray<SiteNodeRecord> RegisteredNodes() => catalogue.AllSiteNodes();

    private SiteNodeRecord? FindOwnRecord() => FindLocalRecord(options.RaftNodeId);

    private SiteNodeRecord? FindLocalRecord(long nodeId) =>
        RegisteredNodes().FirstOrDefault(node => node.Site == leadership.SiteId && node.NodeId == nodeId);

    private long FindCopyIdEpoch(SiteNode node)
    {
        if (node.CopyId == 0)
            return 0;
        Guid site = CommandProtoMapper.Id(node.Site);
        SiteNodeRecord? stored = RegisteredNodes().FirstOrDefault(record => record.Site == site && record.NodeId == (long)node.NodeId);
        return stored?.CopyId == node.CopyId ? stored.CopyIdEpoch : catalogue.Epoch.Number;
    }

    private bool HasOwnAddress([NotNullWhen(true)] SiteNodeRecord? record)
    {
        SiteNode self = Self;
        return record?.Address == self.Address && record.SiteName == self.SiteName;
    }

    private bool HasLocalIdentity(SiteNodeRecord node) =>
        node.ClaimedBy is null && node.Who == rights.LocalIdentity?.Name
        && (rights.LocalIdentity?.Groups ?? []).SequenceEqual(node.Groups ?? []);

    private Task StoreAsync(SiteNode node, Caller? identity, string? claimedBy, CancellationToken cancellationToken)
    {
        // On old disks, this write would fork the catalogue.
        if (!gate.HasPassedStartup || (!SiteAddress.TryParse(node.Address, out Uri? address) && node.Address.Length > 0))
            return Task.CompletedTask;
        SiteNodeRecord record = new(
            CatalogueRecordCodec.CurrentFormat, CommandProtoMapper.Id(node.Site), (long)node.NodeId, node.SiteName,
            address is null ? "" : SiteAddress.Format(address), identity?.Name, identity?.Groups.ToArray())
        { ClaimedBy = claimedBy, IsChecked = identity is not null, CopyId = node.CopyId, CopyIdEpoch = FindCopyIdEpoch(node) };
        if (rights.MayLead(record))
            return catalogue.RegisterNodeAsync(record, cancellationToken);
        return _registrationQuota.WriteAsync(record, WriteAsync);

        // The caller must not cancel the write: the record would leave the quota, and still be committed.
        async Task WriteAsync()
        {
            using TimeLimit limit = new(RoundTripTracker.MaxTimeout, time, CancellationToken.None);
            await catalogue.RegisterNodeAsync(record, limit.Token);
        }
    }

    /// <summary>Whether a node belongs to this site, or is registered with the right to be promoted.</summary>
    private bool IsProtected(Guid site, long nodeId) => site == leadership.SiteId
        || RegisteredNodes().Any(record => record.Site == site && record.NodeId == nodeId && rights.MayLead(record));
}
