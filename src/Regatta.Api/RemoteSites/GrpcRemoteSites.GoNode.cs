using System.Runtime.CompilerServices;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Sites;

namespace Regatta.Api.RemoteSites;

internal sealed partial class GrpcRemoteSites
{
    public IGoRegattaClient GoNode => new GoRegattaNodeClient(this, endpoints.Current);

    private sealed class GoRegattaNodeClient(GrpcRemoteSites sites, ChannelRoute route) : IGoRegattaClient
    {
        /// <summary>
        /// Go Regatta refuses <c>Log.Replicate</c> without a deadline, so use the same timeout as Go Regatta's own followers.
        /// </summary>
        private static readonly TimeSpan ReplicateCallTimeout = TimeSpan.FromMinutes(1);

        /// <summary>An explicit deadline for snapshots, because Go Regatta otherwise aborts the transfer after an hour.</summary>
        private static readonly TimeSpan SnapshotTimeout = TimeSpan.FromHours(12);

        public async Task<long> GetShardIdAsync(string table, CancellationToken cancellationToken)
        {
            // Go Regatta's replication port has no method that returns a table's shard id, so take the id from the header of a read.
            RangeRequest read = new() { Table = ByteString.CopyFromUtf8(table), Key = ByteString.CopyFrom(0), CountOnly = true };
            try
            {
                RangeResponse reply = await new KV.KVClient(route.Invoker).RangeAsync(
                    read, deadline: sites.DeadlineAfter(ResponseTimeout), cancellationToken: cancellationToken);
                return reply.Header?.ShardId is > 0 and <= long.MaxValue and var shard
                    ? (long)shard
                    : throw new LeaderSiteException(LeaderSiteFailure.Refused, "the leader site's answer to a read has no shard ID");
            }
            catch (RpcException e)
            {
                throw sites.HandleFailure(e, route, cancellationToken);
            }
        }

        public IAsyncEnumerable<PulledItem> StreamChangesAsync(string table, FeedPosition position, CancellationToken cancellationToken) =>
            sites.PullAsync(
                route, ReplicationMessageMapper.ToRequest(table, position), sites.DeadlineAfter(ReplicateCallTimeout), cancellationToken);

        public async IAsyncEnumerable<ReadOnlyMemory<byte>> StreamSnapshotAsync(
            string table, [EnumeratorCancellation] CancellationToken cancellationToken)
        {
            using AsyncServerStreamingCall<SnapshotChunk> call = new Snapshot.SnapshotClient(route.Invoker).Stream(
                new SnapshotRequest { Table = ByteString.CopyFromUtf8(table) }, deadline: sites.DeadlineAfter(SnapshotTimeout),
                cancellationToken: cancellationToken);
            while (await sites.MoveNextAsync(call, route, cancellationToken))
                yield return call.ResponseStream.Current.Data.Memory;
        }
    }
}
