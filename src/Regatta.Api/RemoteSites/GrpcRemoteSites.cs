using System.Collections.Immutable;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.Feed;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// The gRPC client for replication between sites: pulls changes and snapshots from the leader site, reports to it, and gossips with other
/// sites. Thread-safe.
/// </summary>
/// <param name="endpoints">The gRPC channels to the nodes of the upstream.</param>
/// <param name="leaderSite">The gRPC channels to the nodes of the leader site.</param>
/// <param name="isLocalSite">Whether an address belongs to a node of this site. Gossip and votes also go to those.</param>
internal sealed partial class GrpcRemoteSites(
    ChannelSet endpoints, ChannelSet leaderSite, CertificateStore certificates, ServerOptions options, TimeProvider time,
    OpenChannel? openChannel, Func<Uri, bool> isLocalSite) : IRemoteSiteClient, IDisposable
{
    private const int MaxGossipMessageBytes = 1 << 20;
    private const int MaxInventoryAttempts = 3;
    private static readonly TimeSpan ResponseTimeout = RoundTripTracker.MaxTimeout;
    private static readonly TimeSpan SenderCheckInterval = TimeSpan.FromMilliseconds(500);

    // Gossip uses a longer connect timeout than replication. A leader site that has been replaced must learn of its successor, even over a
    // link that is too slow for replication.
    private readonly GossipChannelCache _gossipChannels = new(
        node => LeaderSiteChannelFactory.Open(
            [node], MaxGossipMessageBytes, firstIndex: 0, slowPings: false, certificates, options, time, openChannel, connectSeconds: 6,
            isLocalSite),
        time);

    private readonly Dictionary<Uri, GrpcRemoteSites> _promotionSourceClients = [];

    /// <summary>
    /// True if <see cref="GetClientFor"/> created this client, to fetch data from one node while this site is being promoted.
    /// </summary>
    private bool IsForPromotion { get; init; }

    private CallInvoker CurrentInvoker => endpoints.Current.Invoker;

    public ImmutableArray<Uri> LeaderSiteAddresses => leaderSite.Addresses;

    public ImmutableArray<Uri> UpstreamAddresses => endpoints.Addresses;

    public void UseNextNode() => endpoints.Leave(endpoints.Current);

    public async Task<LeaderSiteTables> ListTablesAsync(CancellationToken cancellationToken)
    {
        ChannelRoute route = endpoints.Current;
        try
        {
            CallOptions call = new(deadline: DeadlineAfter(ResponseTimeout), cancellationToken: cancellationToken);
            MetadataResponse reply = await new Metadata.MetadataClient(route.Invoker).GetAsync(new MetadataRequest(), call);
            Guid? history = reply.HistoryId.Length == 16 ? new Guid(reply.HistoryId.Span, bigEndian: true) : null;
            if (history is not null
                && SiteWireVersionCheck.DescribeMismatch($"the site at {route.Address.Authority}", reply.FormatVersion) is { } error)
                throw new LeaderSiteException(LeaderSiteFailure.Refused, error);
            return new LeaderSiteTables(history, [.. reply.Tables.Select(static table => table.Name)]);
        }
        catch (RpcException e)
        {
            throw HandleFailure(e, route, cancellationToken);
        }
    }

    public async Task<bool> RequestHistoryBreakAsync(string table, Guid history, long aboveRevision, CancellationToken cancellationToken)
    {
        // A promotion creates its own history break, so there is no need to request one from the other site.
        if (IsForPromotion)
            return false;
        BreakRequest request =
            new() { Table = ByteString.CopyFromUtf8(table), HistoryId = CommandProtoMapper.Id(history), Above = (ulong)aboveRevision };
        CallOptions call = new(deadline: DeadlineAfter(ResponseTimeout), cancellationToken: cancellationToken);
        try
        {
            await CallLeaderSiteAsync(
                node => new Metadata.MetadataClient(node).BreakAsync(request, call),
                static e => e.StatusCode is StatusCode.Unavailable or StatusCode.DeadlineExceeded, cancellationToken);
            return true;
        }
        catch (LeaderSiteException e)
            when (e.InnerException is RpcException { StatusCode: StatusCode.NotFound or StatusCode.PermissionDenied })
        {
            // If this site is not allowed to replicate the table, treat the table as missing.
            throw new LeaderSiteException(LeaderSiteFailure.NoTable, e.Message, e);
        }
    }

    public Task<Meeting> RegisterAsync(Meeting message, CancellationToken cancellationToken) => CallLeaderSiteAsync(
        node => new Metadata.MetadataClient(node).MeetAsync(message, cancellationToken: cancellationToken),
        static e => e.StatusCode == StatusCode.Unavailable, cancellationToken);

    public Task RequestHandoverAsync(AppointRequest request, CallDeadline deadline) => CallAsync(
        leaderSite,
        node => new Metadata.MetadataClient(node).AppointAsync(request, deadline: deadline.ExpiresAt, cancellationToken: deadline.Token),
        static e => e.StatusCode == StatusCode.Unavailable, deadline.Token);

    public Task<RevokeResponse> SendRevocationsAsync(RevokeRequest request, CancellationToken cancellationToken) => CallLeaderSiteAsync(
        node => new Metadata.MetadataClient(node).RevokeAsync(request, cancellationToken: cancellationToken),
        static _ => true, cancellationToken);

    public Task<Meeting> GossipAsync(Uri node, Meeting message, CancellationToken cancellationToken) =>
        CallNodeAsync(() => GossipClient(node).MeetAsync(message, cancellationToken: cancellationToken), cancellationToken);

    public async Task<VoteResponse> RequestVoteAsync(Uri node, VoteRequest request, CancellationToken cancellationToken)
    {
        try
        {
            return await CallNodeAsync(
                () => new Metadata.MetadataClient(_gossipChannels.GetOrOpen(node, request.NodeId).Current.Invoker)
                    .VoteAsync(request, cancellationToken: cancellationToken),
                cancellationToken);
        }
        catch (LeaderSiteException e) when (request.NodeId != 0 && e.InnerException is RpcException { Status.DebugException: null })
        {
            // The node that the load balancer has chosen answers, but might be cut off from the voter.
            _gossipChannels.CloseUnlessRecentlyOpened(node, request.NodeId);
            throw;
        }
    }

    public Task<LeaseTimesResponse> GetLeaseTimesAsync(Uri node, LeaseTimesRequest request, CancellationToken cancellationToken) =>
        CallNodeAsync(() => GossipClient(node).LeaseTimesAsync(request, cancellationToken: cancellationToken), cancellationToken);

    public async Task<InventoryResponse> GetInventoryAsync(Uri node, InventoryRequest request, CancellationToken cancellationToken)
    {
        for (int attempt = 1; ; attempt++)
        {
            try
            {
                return await CallNodeAsync(
                    () => new Metadata.MetadataClient(GetOrCreateSourceClient(node).CurrentInvoker)
                        .InventoryAsync(request, cancellationToken: cancellationToken),
                    cancellationToken);
            }
            catch (LeaderSiteException e) when (attempt < MaxInventoryAttempts && WasReset(e))
            {
                // Ask again on a new connection. A forced promotion discards the writes of a site that does not answer.
            }
        }

        static bool WasReset(LeaderSiteException e) => e.InnerException is RpcException failure && BrokenCall.WasReset(failure);
    }

    public Task<InventoryPushResponse> PushInventoryAsync(Uri node, InventoryPush push, CancellationToken cancellationToken) =>
        CallNodeAsync(() => GossipClient(node).PushInventoryAsync(push, cancellationToken: cancellationToken), cancellationToken);

    public IRemoteSiteClient GetClientFor(Uri node) => GetOrCreateSourceClient(node);

    public async Task<ReadOnlyMemory<byte>> FetchSnapshotFilesAsync(FilesRequest request, CancellationToken cancellationToken)
    {
        Uri sender = UpstreamNode;
        using CancellationTokenSource call = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        Task<FilesResponse> reply = CallAsync(
            endpoints, node => new Snapshot.SnapshotClient(node).FilesAsync(
                new FilesRequest(request) { ForPromotion = IsForPromotion, AcceptsZstd = true }, cancellationToken: call.Token),
            static e => e.StatusCode is StatusCode.Unavailable or StatusCode.DataLoss or StatusCode.Internal || BrokenCall.Broke(e),
            call.Token);
        // Creating a snapshot can take long, so no short timeout can detect a sender whose disk hangs. But replication leaves such a node.
        while (!reply.IsCompleted && UpstreamNode == sender)
        {
            await ((Task)reply).WaitAsync(SenderCheckInterval, time, CancellationToken.None)
                .ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }

        if (reply.IsCompleted)
            return SnapshotCompression.Decode(await reply);
        await call.CancelAsync();
        await ((Task)reply).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        throw new LeaderSiteException(LeaderSiteFailure.Unreachable, $"this node has switched from {sender.Authority} to another node")
        { IsConnectionFailure = true };
    }

    public void Dispose()
    {
        _followClient.Dispose();
        _gossipChannels.Dispose();
        lock (_promotionSourceClients)
        {
            foreach (GrpcRemoteSites source in _promotionSourceClients.Values)
                source.Dispose();
        }

        if (IsForPromotion)
            endpoints.Dispose();
    }

    private Metadata.MetadataClient GossipClient(Uri node) => new(_gossipChannels.GetOrOpen(node).Current.Invoker);

    private DateTime DeadlineAfter(TimeSpan timeout) => (time.GetUtcNow() + timeout).UtcDateTime;

    private GrpcRemoteSites GetOrCreateSourceClient(Uri node)
    {
        lock (_promotionSourceClients)
        {
            if (!_promotionSourceClients.TryGetValue(node, out GrpcRemoteSites? source))
            {
                ChannelSet channel = LeaderSiteChannelFactory.Open(
                    [node], (int)options.ReplicationMaxReceiveBytes, firstIndex: 0, slowPings: false, certificates, options, time,
                    openChannel);
                _promotionSourceClients[node] = source =
                    new(channel, channel, certificates, options, time, openChannel, isLocalSite) { IsForPromotion = true };
            }

            return source;
        }
    }

    /// <summary>
    /// Makes a call to a node of any site, and converts a failure to a <c>LeaderSiteException</c>. The failure is classified as Refused if
    /// the node itself rejected the call, and as Unreachable otherwise.
    /// </summary>
    private static async Task<TReply> CallNodeAsync<TReply>(Func<AsyncUnaryCall<TReply>> call, CancellationToken cancellationToken)
    {
        try
        {
            return await call();
        }
        catch (ObjectDisposedException e)
        {
            // The gRPC channel was disposed, because GossipChannelCache evicted it from its cache or because this node is shutting down.
            throw new LeaderSiteException(LeaderSiteFailure.Unreachable, "this node has closed the connection", e);
        }
        catch (RpcException e)
        {
            cancellationToken.ThrowIfCancellationRequested();
            bool isRefused = LeaderSiteChannelFactory.IsAccessDenied(e) || e.StatusCode == StatusCode.FailedPrecondition;
            throw new LeaderSiteException(
                isRefused ? LeaderSiteFailure.Refused : LeaderSiteFailure.Unreachable, BrokenCall.Cause(e) ?? e.Status.Detail, e);
        }
    }

    /// <summary>Makes one call to the currently selected node, without retrying.</summary>
    /// <param name="isUnreachable">Returns true for errors after which later calls should fail over to the next node.</param>
    private static async Task<TReply> CallAsync<TReply>(
        ChannelSet nodes, Func<CallInvoker, AsyncUnaryCall<TReply>> call, Func<RpcException, bool> isUnreachable,
        CancellationToken cancellationToken)
    {
        ChannelRoute? route = null;
        try
        {
            route = nodes.Current;
            return await call(route.Invoker);
        }
        catch (ObjectDisposedException e)
        {
            // This node is shutting down.
            throw new LeaderSiteException(LeaderSiteFailure.Unreachable, "this node has closed the connection", e);
        }
        catch (RpcException e) when (route is not null)
        {
            cancellationToken.ThrowIfCancellationRequested();
            if (isUnreachable(e))
                nodes.Leave(route);
            throw new LeaderSiteException(
                isUnreachable(e) ? LeaderSiteFailure.Unreachable : LeaderSiteFailure.Refused,
                LeaderSiteChannelFactory.DescribeFailure(e, route.Address), e)
            { IsConnectionFailure = BrokenCall.Broke(e) };
        }
    }

    private async Task<bool> MoveNextAsync<T>(AsyncServerStreamingCall<T> call, ChannelRoute route, CancellationToken cancellationToken)
    {
        try
        {
            return await call.ResponseStream.MoveNext(cancellationToken);
        }
        catch (RpcException e)
        {
            throw HandleFailure(e, route, cancellationToken);
        }
    }

    private Exception HandleFailure(RpcException e, ChannelRoute route, CancellationToken cancellationToken)
    {
        if (cancellationToken.IsCancellationRequested)
            return new OperationCanceledException(e.Message, e, cancellationToken);
        if (LeaderSiteChannelFactory.IsNodeFault(e))
            endpoints.Leave(route);
        return LeaderSiteChannelFactory.ToException(e, route.Address);
    }
}
