using System.Runtime.CompilerServices;
using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Features.GoRegatta;

namespace Regatta.Api.RemoteSites;

internal sealed partial class GrpcRemoteSites
{
    public IGoRegattaSite AsGoRegattaSite() => new GoRegattaSite(this, endpoints);

    private sealed class GoRegattaSite(GrpcRemoteSites sites, ChannelSet nodes) : IGoRegattaSite
    {
        public IGoRegattaClient CurrentNode => new GoRegattaNodeClient(sites, nodes.Current);
    }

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
                if (reply.Header?.ShardId is > 0 and <= long.MaxValue and var shard)
                    return (long)shard;
                throw new LeaderSiteException(LeaderSiteFailure.Refused, "the leader site's answer to a read has no shard ID");
            }
            catch (RpcException e)
            {
                throw sites.HandleFailure(e, route, cancellationToken);
            }
        }

        public async IAsyncEnumerable<PulledItem> StreamChangesAsync(
            string table, FeedPosition position, [EnumeratorCancellation] CancellationToken cancellationToken)
        {
            using AsyncServerStreamingCall<ReplicateResponse> call = new Log.LogClient(route.Invoker).Replicate(
                ReplicationMessageMapper.ToRequest(table, position), deadline: sites.DeadlineAfter(ReplicateCallTimeout),
                cancellationToken: cancellationToken);
            while (await ReadItemAsync(call, cancellationToken) is { } item)
            {
                yield return item;
                if (item.Item is FeedItem.UseSnapshot)
                    yield break;
            }
        }

        public async IAsyncEnumerable<ReadOnlyMemory<byte>> StreamSnapshotAsync(
            string table, [EnumeratorCancellation] CancellationToken cancellationToken)
        {
            using AsyncServerStreamingCall<SnapshotChunk> call = new Snapshot.SnapshotClient(route.Invoker).Stream(
                new SnapshotRequest { Table = ByteString.CopyFromUtf8(table) }, deadline: sites.DeadlineAfter(SnapshotTimeout),
                cancellationToken: cancellationToken);
            while (await sites.MoveNextAsync(call, route, cancellationToken))
                yield return call.ResponseStream.Current.Data.Memory;
        }

        /// <summary>
        /// Go Regatta has committed whatever it sends, and would send the same again. So if a message is too large, or has a command that
        /// cannot be expressed here, the table must continue from a snapshot.
        /// </summary>
        /// <returns>Null at the end of the stream.</returns>
        private async Task<PulledItem?> ReadItemAsync(AsyncServerStreamingCall<ReplicateResponse> call, CancellationToken token)
        {
            try
            {
                if (!await call.ResponseStream.MoveNext(token))
                    return null;
                return ReplicationMessageMapper.ToGoItem(call.ResponseStream.Current);
            }
            catch (InvalidDataException e)
            {
                return UseSnapshot(e.Message);
            }
            catch (RpcException e) when (e.StatusCode == StatusCode.ResourceExhausted || e.Status.DebugException is InvalidDataException)
            {
                return UseSnapshot(e.Status.DebugException?.Message ?? "a message exceeds replication.max-recv-message-size-bytes");
            }
            catch (RpcException e)
            {
                throw sites.HandleFailure(e, route, token);
            }

            static PulledItem UseSnapshot(string reason) =>
                new(new FeedItem.UseSnapshot { Reason = reason }, LeaderSiteRevision: 0, Incarnation: null);
        }
    }
}
