using Regatta.Core;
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

    public IAsyncEnumerable<PulledItem> PullAsync(string table, FeedPosition position, CancellationToken cancellationToken)
    {
        if (!IsForPromotion)
            return _followClient.PullTableChangesAsync(table, position, cancellationToken);
        ReplicateRequest request = ReplicationMessageMapper.ToRequest(table, position);
        request.ForPromotion = true;
        return PullAsync(endpoints.Current, request, cancellationToken);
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
}
