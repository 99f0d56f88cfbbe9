using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Members;
using Regatta.Server.Options;

namespace Regatta.Server.Sites;

/// <summary>
/// Gossips with the nodes of other sites about which site leads, by exchanging the latest epoch (the numbered period of one leader site).
/// So a former leader site that returns learns that it was replaced, and follower sites find the new one. The leader site keeps the
/// addresses of all nodes in the catalogue (the replicated system table). Thread-safe.
/// </summary>
internal sealed class EpochGossip(
    SiteLeadership leadership, TableCatalogue catalogue, IRemoteSites sites, NodeAddresses own, ServerOptions options, TimeProvider time,
    ILogger<EpochGossip> logger)
{
    // With this fan-out, news reaches a hundred sites within a few seconds.
    private const int MostAtOnce = 16;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);

    /// <summary>Other sites can connect to this node.</summary>
    public bool HasAddress => own.ForSites is not null;

    /// <summary>This node, for other sites.</summary>
    public SiteNode Self => new()
    {
        Site = CommandMessages.Id(leadership.Site),
        NodeId = (ulong)options.RaftNodeId,
        SiteName = options.ClusterName,
        Address = own.ForSites is { } address ? Text(address) : "",
    };

    /// <summary>Runs until it is cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(ExchangeAsync, Interval, time, logger, cancellationToken);

    /// <summary>Exchanges epochs with nodes of other sites once. Takes at most a second.</summary>
    public async Task ExchangeAsync(CancellationToken cancellationToken)
    {
        ImmutableArray<SiteNodeRecord> known;
        try
        {
            known = catalogue.SiteNodes();
            // Alone, a site needs no addresses.
            if (leadership.Leads && known.Any(node => node.Site != leadership.Site))
                await RegisterAsync(Self, cancellationToken);
        }
        catch (ObjectDisposedException)
        {
            // The catalogue's state is being replaced, or the node stops.
            return;
        }

        // Also the other nodes of this site: this one may be cut off from all other sites.
        Uri[] others = [.. known.Where(node => node.Site != leadership.Site || node.NodeId != options.RaftNodeId)
            .Select(static node => new Uri(node.Address)).Concat(options.ReplicationLeaderAddress).Distinct()];
        Random.Shared.Shuffle(others);
        await Task.WhenAll(others.Take(MostAtOnce).Select(address => ExchangeAsync(address, cancellationToken)));
    }

    /// <summary>Answers a node of another site.</summary>
    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public async Task<Meeting> AnswerAsync(Meeting theirs, CancellationToken cancellationToken)
    {
        if (CommandMessages.Id(theirs.HistoryId) != catalogue.History)
            throw ServerError.Precondition($"this site has the history {catalogue.History:N}").ToException();
        Hear(theirs);
        if (leadership.Leads && theirs.Node is { } node)
            await RegisterAsync(node, cancellationToken);
        return Message();
    }

    /// <summary>At the leader site: makes a node's address known to all sites, if it has one.</summary>
    /// <exception cref="InvalidDataException">The id of its site is malformed.</exception>
    public async Task RegisterAsync(SiteNode node, CancellationToken cancellationToken)
    {
        if (SiteAddress.TryRead(node.Address, out Uri? address))
            await catalogue.RegisterAsync(
                new SiteNodeRecord(
                    CatalogueRecords.CurrentFormat, CommandMessages.Id(node.Site), (long)node.NodeId, node.SiteName, Text(address)),
                cancellationToken);
    }

    /// <summary>Replication URLs of a site's nodes; empty: not known.</summary>
    public ImmutableArray<Uri> AddressesOf(Guid site) =>
        [.. catalogue.SiteNodes().Where(node => node.Site == site).Select(static node => new Uri(node.Address))];

    private static string Text(Uri address) => address.GetLeftPart(UriPartial.Authority);

    private async Task ExchangeAsync(Uri node, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(Interval, time, cancellationToken);
        try
        {
            Hear(await sites.GossipAsync(node, Message(), limit.Token));
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException or ObjectDisposedException)
        {
            // The next round tries again. A site of another history, or with an older version, never answers.
            cancellationToken.ThrowIfCancellationRequested();
        }
    }

    private void Hear(Meeting theirs) => leadership.Hear(
        CommandMessages.Read(theirs.Epoch),
        [.. theirs.LeaderAddresses.Select(static text => SiteAddress.TryRead(text, out Uri? address) ? address : null).OfType<Uri>()]);

    private Meeting Message()
    {
        SiteEpoch latest = leadership.Latest;
        Uri? address = own.ForSites;
        Meeting message = new()
        {
            HistoryId = CommandMessages.Id(catalogue.History),
            Epoch = CommandMessages.Of(latest),
            Node = Self,
        };
        ImmutableArray<Uri> addresses = AddressesOf(latest.Site);
        if (addresses.IsEmpty)
            addresses = latest.Site == leadership.Site && address is not null ? [address] : leadership.ToldAddresses;
        message.LeaderAddresses.AddRange(addresses.Select(Text));
        return message;
    }
}
