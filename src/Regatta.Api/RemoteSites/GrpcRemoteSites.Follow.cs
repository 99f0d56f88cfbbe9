using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Api.RemoteSites;

// Changes and watermarks come by Log.Follow. Nodes of older versions lack it, and get a call for each table and each probe.
internal sealed partial class GrpcRemoteSites
{
    private static readonly TimeSpan AskOlderAgain = TimeSpan.FromMinutes(1);

    private readonly FollowClient _stream = new(endpoints, time);

    /// <summary>Timestamps of when nodes said that they lack <c>Log.Follow</c>.</summary>
    private readonly ConcurrentDictionary<Uri, long> _olderNodes = new();

    public async IAsyncEnumerable<PulledItem> PullAsync(
        string table, FeedPosition position, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        ChannelRoute route = endpoints.Current;
        if (MayStream(route))
        {
            await using IAsyncEnumerator<PulledItem> items =
                _stream.PullAsync(table, position, cancellationToken).GetAsyncEnumerator(cancellationToken);
            if (await StartsAsync(items, route))
            {
                yield return items.Current;
                while (await items.MoveNextAsync())
                    yield return items.Current;
                yield break;
            }
        }

        ReplicateRequest request = PullMessages.Request(table, position);
        request.ForPromotion = IsForPromotion;
        await foreach (PulledItem item in PullAsync(route, request, deadline: null, cancellationToken))
            yield return item;
    }

    public async Task<ProbeResponse> ProbeAsync(ProbeRequest request, TimeSpan timeout, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(timeout, time, cancellationToken);
        ChannelRoute route = endpoints.Current;
        try
        {
            if (request.Table.IsEmpty && MayStream(route))
                return await _stream.ProbeAsync(limit.Token);
        }
        catch (OperationCanceledException e) when (!cancellationToken.IsCancellationRequested)
        {
            // The link may only be slow. The stream itself leaves a node that has stalled.
            throw new LeaderSiteException(LeaderSiteFailure.Unreachable, $"{route.Address.Authority} did not answer a probe in time", e);
        }
        catch (LeaderSiteException e) when (e.InnerException is RpcException { StatusCode: StatusCode.Unimplemented })
        {
            _olderNodes[route.Address] = time.GetTimestamp();
        }

        return await (request.Table.IsEmpty
            ? CallAsync(endpoints, Probe, static _ => true, cancellationToken)
            : CallLeaderSiteAsync(Probe, static _ => true, cancellationToken));

        AsyncUnaryCall<ProbeResponse> Probe(CallInvoker node) =>
            new Metadata.MetadataClient(node).ProbeAsync(request, cancellationToken: limit.Token);
    }

    private bool MayStream(ChannelRoute route) =>
        !IsForPromotion && !(_olderNodes.TryGetValue(route.Address, out long since) && time.GetElapsedTime(since) < AskOlderAgain);

    private async Task<bool> StartsAsync(IAsyncEnumerator<PulledItem> items, ChannelRoute route)
    {
        try
        {
            return await items.MoveNextAsync();
        }
        catch (LeaderSiteException e) when (e.InnerException is RpcException { StatusCode: StatusCode.Unimplemented })
        {
            _olderNodes[route.Address] = time.GetTimestamp();
            return false;
        }
    }
}
