using System.Collections.Immutable;
using Regatta.Protocol.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Calls;

namespace Regatta.Server.Sites;

/// <summary>
/// This node's client for requests to other sites, except for forwarded client calls (see <c>IForwarder</c>). If a site does not answer,
/// the methods throw a <see cref="LeaderSiteException"/>. Thread-safe.
/// </summary>
internal interface IRemoteSites : ILeaderSite
{
    /// <summary>Replication URLs of the leader site's nodes; empty: not known.</summary>
    ImmutableArray<Uri> LeaderAddresses { get; }

    /// <summary>Those of the upstream, which sends changes, watermarks and snapshots, and takes reports; empty: not known.</summary>
    ImmutableArray<Uri> UpstreamAddresses { get; }

    /// <summary>The one of them that is in use.</summary>
    Uri UpstreamNode { get; }

    /// <summary>The node in use of a leader site that runs Go Regatta. After a failure this is its next node.</summary>
    IGoNode GoNode { get; }

    /// <summary>Sends later requests for the leader site to these nodes.</summary>
    void RedirectLeaderSite(ImmutableArray<Uri> addresses);

    /// <summary>Moves to another upstream. The stream from the former one ends.</summary>
    /// <param name="first">Index of the node to use first, modulo their number.</param>
    void RedirectUpstream(ImmutableArray<Uri> addresses, int first);

    /// <summary>Asks a node of any site what it could send.</summary>
    Task<OfferResponse> OfferAsync(Uri node, OfferRequest request, CancellationToken cancellationToken);

    /// <summary>Sends a trace for cycles to a node of a relay.</summary>
    Task<TraceResponse> TraceAsync(Uri node, TraceRequest request, CancellationToken cancellationToken);

    /// <summary>Requests the watermarks of all tables from the upstream, or a new one of one table from the leader site.</summary>
    Task<ProbeResponse> ProbeAsync(ProbeRequest request, TimeSpan timeout, CancellationToken cancellationToken);

    /// <summary>Sends reports of sites to the upstream.</summary>
    Task<ReportReceipt> SendReportsAsync(ReportBatch batch, CancellationToken cancellationToken);

    /// <summary>Asks the upstream for the reports of all sites.</summary>
    Task<ReportList> ListReportsAsync(ReportQuery query, CancellationToken cancellationToken);

    /// <summary>Exchanges site epochs with the leader site, which then lists this node in the catalogue.</summary>
    Task<Meeting> RegisterAsync(Meeting own, CancellationToken cancellationToken);

    /// <summary>Asks the leader site to hand over. After <see cref="LeaderSiteFailure.Unreachable"/> its next node is asked.</summary>
    Task AppointAsync(AppointRequest request, CallDeadline deadline);

    /// <summary>Tells the leader site what this site has revoked.</summary>
    Task<RevokeResponse> RevokeAsync(RevokeRequest request, CancellationToken cancellationToken);

    /// <summary>Exchanges site epochs with a node of any site.</summary>
    Task<Meeting> GossipAsync(Uri node, Meeting own, CancellationToken cancellationToken);

    /// <summary>Asks a node of a witness site for its vote.</summary>
    Task<VoteResponse> VoteAsync(Uri node, VoteRequest request, CancellationToken cancellationToken);

    /// <summary>Asks a node of any site what it has.</summary>
    Task<InventoryResponse> InventoryAsync(Uri node, InventoryRequest request, CancellationToken cancellationToken);

    /// <summary>A client that pulls from a node of any site, before a forced promotion. This object owns it.</summary>
    IRemoteSites SourceAt(Uri node);

    /// <summary>Makes one request of a snapshot's transfer from the upstream.</summary>
    Task<ReadOnlyMemory<byte>> FilesAsync(FilesRequest request, CancellationToken cancellationToken);

    /// <summary>Sends later requests to the next node of the upstream.</summary>
    void UseNextNode();
}
