using System.Collections.Immutable;
using Regatta.Protocol.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Calls;

namespace Regatta.Server.Leadership;

/// <summary>
/// This node's client for requests to other sites, except for forwarded client calls (see <c>ILeaderSiteForwarder</c>). If a site does not
/// answer, the methods throw a <see cref="LeaderSiteException"/>. Thread-safe.
/// </summary>
internal interface IRemoteSiteClient : ILeaderSiteClient
{
    ImmutableArray<Uri> LeaderSiteAddresses { get; }

    /// <summary>
    /// The replication URLs of the upstream's nodes, or empty if unknown. The upstream is the site from which this node gets changes,
    /// freshness watermarks and snapshots, and to which it sends health reports.
    /// </summary>
    ImmutableArray<Uri> UpstreamAddresses { get; }

    Uri UpstreamNode { get; }

    void RedirectLeaderSite(ImmutableArray<Uri> addresses);

    /// <summary>Switches to another upstream, and ends the replication stream from the previous one.</summary>
    /// <param name="firstIndex">The index of the address to use first, modulo the number of addresses.</param>
    void RedirectUpstream(ImmutableArray<Uri> addresses, int firstIndex);

    /// <summary>Opens the connection over which this node would replicate from an address.</summary>
    /// <returns>False if the node there is unavailable.</returns>
    Task<bool> TryPreconnectUpstreamAsync(Uri node, Guid history, CancellationToken cancellationToken);

    /// <summary>Asks a node of any site which tables it could send as an upstream, and how stale they are.</summary>
    Task<OfferResponse> GetOfferAsync(Uri node, OfferRequest request, CancellationToken cancellationToken);

    /// <summary>Asks a relay's node to trace its chain of upstreams, in order to detect replication cycles.</summary>
    Task<TraceResponse> TraceUpstreamsAsync(Uri node, TraceRequest request, CancellationToken cancellationToken);

    /// <summary>
    /// A request for all tables gets the watermarks that the upstream already has. A request for one table gets a new one from the leader
    /// site.
    /// </summary>
    Task<ProbeResponse> ProbeWatermarksAsync(ProbeRequest request, TimeSpan timeout, CancellationToken cancellationToken);

    Task<ReportReceipt> SendReportsAsync(ReportBatch batch, CancellationToken cancellationToken);

    Task<ReportList> ListReportsAsync(ReportQuery query, CancellationToken cancellationToken);

    /// <summary>Exchanges site epochs with the leader site, which then lists this node in the catalogue.</summary>
    Task<Meeting> RegisterAsync(Meeting message, CancellationToken cancellationToken);

    /// <summary>
    /// Asks the leader site to hand over its role in a planned promotion. If the call fails with
    /// <see cref="LeaderSiteFailure.Unreachable"/>, the next call goes to another node of that site.
    /// </summary>
    Task RequestHandoverAsync(AppointRequest request, CallDeadline deadline);

    Task<RevokeResponse> SendRevocationsAsync(RevokeRequest request, CancellationToken cancellationToken);

    /// <summary>Tells the leader site that this site is ahead of it, or sends it the files that it has asked for.</summary>
    Task<NewerDataReceipt> ReportNewerDataAsync(NewerDataReport report, CancellationToken cancellationToken);

    Task<Meeting> GossipAsync(Uri node, Meeting message, CancellationToken cancellationToken);

    Task<VoteResponse> RequestVoteAsync(Uri node, VoteRequest request, CancellationToken cancellationToken);

    Task<LeaseTimesResponse> GetLeaseTimesAsync(Uri node, LeaseTimesRequest request, CancellationToken cancellationToken);

    /// <summary>Asks a node for its tables and their revisions. If the connection is reset, asks up to two more times.</summary>
    Task<InventoryResponse> GetInventoryAsync(Uri node, InventoryRequest request, CancellationToken cancellationToken);

    Task<InventoryPushResponse> PushInventoryAsync(Uri node, InventoryPush push, CancellationToken cancellationToken);

    /// <summary>
    /// Returns a client that pulls from the given node, so that this site can catch up before a forced promotion. The caller must not
    /// dispose the client.
    /// </summary>
    IRemoteSiteClient GetClientFor(Uri node);

    /// <summary>Calls the upstream node in use. Fails as unreachable if this node switches to another one before the reply.</summary>
    Task<ReadOnlyMemory<byte>> FetchSnapshotFilesAsync(FilesRequest request, CancellationToken cancellationToken);

    void UseNextNode();

    /// <summary>Moves replication to another node of the upstream, if that node lags clearly less than the one in use.</summary>
    /// <param name="getLag">Asks a node for its lag; see <see cref="Protocol.Channels.LagProbe"/>.</param>
    Task ReselectUpstreamNodeAsync(Func<Uri, CancellationToken, Task<TimeSpan?>> getLag, CancellationToken cancellationToken);
}
