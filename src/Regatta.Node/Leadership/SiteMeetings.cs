using System.Collections.Immutable;
using Grpc.Core;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Replication;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Node;

/// <summary>
/// Tells the nodes of other sites which epoch this node knows, and learns theirs. So a former leader site that returns finds out, and follower sites find
/// the new one. The leader site keeps the addresses of all nodes in the catalogue. Thread-safe.
/// </summary>
internal sealed class SiteMeetings(SiteLeadership leadership, Catalogue catalogue, Guid history, NodeOptions options, NodeCertificates certificates, TimeProvider time, ILogger<SiteMeetings> logger) : IAsyncDisposable
{
    // Of a hundred sites everybody hears within some rounds.
    private const int MostAtOnce = 16;

    private const int MessageBytes = 1 << 20;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);

    private readonly Dictionary<Uri, ChannelSet> _channels = [];
    private volatile Uri? _address;

    /// <summary>URL of this node for other sites; null: they cannot connect to it, or not yet.</summary>
    public Uri? Address { set => _address = value; }

    /// <summary>Other sites can connect to this node.</summary>
    public bool HasAddress => _address is not null;

    /// <summary>This node, for other sites.</summary>
    public SiteNode Self => new()
    {
        Site = CommandMessages.Id(leadership.Site),
        NodeId = (ulong)options.RaftNodeId,
        SiteName = options.ClusterName,
        Address = _address is { } address ? Text(address) : "",
    };

    /// <summary>Runs until it is cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) => Periodically.RunAsync(MeetAsync, Interval, time, logger, cancellationToken);

    /// <summary>Meets nodes of other sites once. Takes at most a second.</summary>
    public async Task MeetAsync(CancellationToken cancellationToken)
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
        Uri[] others = [.. known.Where(node => node.Site != leadership.Site || node.NodeId != options.RaftNodeId).Select(static node => new Uri(node.Address)).Concat(options.ReplicationLeaderAddress).Distinct()];
        Random.Shared.Shuffle(others);
        await Task.WhenAll(others.Take(MostAtOnce).Select(address => MeetAsync(Open(address), cancellationToken)));
    }

    /// <summary>Answers a node of another site.</summary>
    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public async Task<Meeting> AnswerAsync(Meeting theirs, CancellationToken cancellationToken)
    {
        if (CommandMessages.Id(theirs.HistoryId) != history)
            throw Rejection.Precondition($"this site has the history {history:N}").ToException();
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
            await catalogue.RegisterAsync(new SiteNodeRecord(CatalogueRecords.CurrentFormat, CommandMessages.Id(node.Site), (long)node.NodeId, node.SiteName, Text(address)), cancellationToken);
    }

    /// <summary>Replication URLs of a site's nodes; empty: not known.</summary>
    public ImmutableArray<Uri> AddressesOf(Guid site) => [.. catalogue.SiteNodes().Where(node => node.Site == site).Select(static node => new Uri(node.Address))];

    public ValueTask DisposeAsync()
    {
        lock (_channels)
        {
            foreach (ChannelSet channel in _channels.Values)
                channel.Dispose();
        }

        return ValueTask.CompletedTask;
    }

    private static string Text(Uri address) => address.GetLeftPart(UriPartial.Authority);

    private ChannelSet Open(Uri address)
    {
        lock (_channels)
        {
            return _channels.TryGetValue(address, out ChannelSet? known)
                ? known
                : _channels[address] = LeaderSiteEndpoints.Open([address], MessageBytes, first: 0, isPatient: false, certificates.LeaderSite, time);
        }
    }

    private async Task MeetAsync(ChannelSet node, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(Interval, time, cancellationToken);
        try
        {
            Hear(await new Metadata.MetadataClient(node.Current.Invoker).MeetAsync(Message(), cancellationToken: limit.Token));
        }
        catch (Exception e) when (e is RpcException or InvalidDataException or ObjectDisposedException)
        {
            // The next round tries again. A site of another history, or with an older version, never answers.
            cancellationToken.ThrowIfCancellationRequested();
        }
    }

    private void Hear(Meeting theirs) => leadership.Hear(
        CommandMessages.Read(theirs.Epoch), [.. theirs.LeaderAddresses.Select(static text => SiteAddress.TryRead(text, out Uri? address) ? address : null).OfType<Uri>()]);

    private Meeting Message()
    {
        SiteEpoch latest = leadership.Latest;
        Uri? address = _address;
        Meeting message = new()
        {
            HistoryId = CommandMessages.Id(history),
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
