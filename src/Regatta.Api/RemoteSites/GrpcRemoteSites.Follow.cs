using System.Runtime.CompilerServices;
using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Metadata = Regatta.Protocol.Replication.Metadata;

namespace Regatta.Api.RemoteSites;

// Pulls changes and staleness information from the upstream site. Normally all tables share one Log.Follow stream. During a forced
// promotion of this site, each table is pulled with a separate call.
internal sealed partial class GrpcRemoteSites
{
    private readonly ReplicationStreamClient _followClient = new(endpoints, time, options.MaxReplicationBytesInFlight);
    private readonly PartialBatchCache _promotionBatches = new(time);

    public IAsyncEnumerable<PulledItem> PullAsync(string table, FeedPosition position, CancellationToken cancellationToken)
    {
        if (!IsForPromotion)
            return _followClient.PullTableChangesAsync(table, position, cancellationToken);
        return PullForPromotionAsync(table, position, cancellationToken);
    }

    public Task ReselectUpstreamNodeAsync(Func<Uri, CancellationToken, Task<TimeSpan?>> getLag, CancellationToken cancellationToken) =>
        _followClient.CloseLaggingStreamsAsync((node, token) => getLag(node.Address, token), cancellationToken);

    public async Task<ProbeResponse> ProbeWatermarksAsync(ProbeRequest request, TimeSpan timeout, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(timeout, time, cancellationToken);
        if (!request.Table.IsEmpty)
        {
            return await CallLeaderSiteAsync(
                node => new Metadata.MetadataClient(node).ProbeAsync(request, cancellationToken: limit.Token), static _ => true,
                cancellationToken);
        }

        Uri upstreamNode = UpstreamNode;
        try
        {
            return await _followClient.ProbeWatermarksAsync(limit.Token);
        }
        catch (OperationCanceledException e) when (!cancellationToken.IsCancellationRequested)
        {
            // Do not switch nodes here, because the link might just be slow. The stream detects a stalled node and switches by itself.
            throw new LeaderSiteException(LeaderSiteFailure.Unreachable, $"{upstreamNode.Authority} did not answer a probe in time", e);
        }
    }

    private async IAsyncEnumerable<PulledItem> PullForPromotionAsync(
        string table, FeedPosition position, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        ChannelRoute route = endpoints.Current;
        BatchReassembler partial = _promotionBatches.Take(table);
        try
        {
            ReplicateRequest request = ReplicationMessageMapper.ToRequest(table, position);
            request.ForPromotion = true;
            request.Received = partial.DescribeReceivedPrefix() ?? new BatchPrefix();
            using AsyncServerStreamingCall<ReplicateResponse> call =
                new Log.LogClient(route.Invoker).Replicate(request, cancellationToken: cancellationToken);
            while (await MoveNextAsync(call, route, cancellationToken))
            {
                // Until a batch is complete, each part reports only the table's state.
                TableUpdate update = new() { State = call.ResponseStream.Current, Part = call.ResponseStream.Current.Part };
                if (update.Part?.TotalBytes > endpoints.MaxReceiveBytes)
                {
                    yield return ReplicationMessageMapper.ToSnapshotRequest(
                        update.State, "they exceed replication.max-recv-message-size-bytes");
                    yield break;
                }

                partial.TryAssemble(update, endpoints.MaxReceiveBytes ?? Array.MaxLength);
                yield return ReplicationMessageMapper.ToItem(update);
            }
        }
        finally
        {
            _promotionBatches.Store(table, partial);
        }
    }
}
