using System.Diagnostics;
using System.Net;
using Google.Protobuf;
using Grpc.Net.Client;
using Regatta.Protocol.V1;

namespace Regatta.Benchmarks.Load;

/// <summary>
/// Measures how long after its acknowledgement a write can be read at a follower site: puts a key at the leader site, asks the follower for
/// that revision, and takes the time between the two replies. That includes the round trip of the second request.
/// </summary>
internal static class ReplicationLag
{
    private static readonly TimeSpan Pause = TimeSpan.FromMilliseconds(10);

    public static async Task<LatencyHistogram> MeasureAsync(LoadOptions options, IPEndPoint follower, LoadPhase phase)
    {
        using GrpcChannel leaderChannel = GrpcChannel.ForAddress($"http://{options.Endpoints[0]}");
        using GrpcChannel followerChannel = GrpcChannel.ForAddress($"http://{follower}");
        KV.KVClient leader = new(leaderChannel), reader = new(followerChannel);
        PutRequest put = new()
        {
            Table = ByteString.CopyFromUtf8(options.Table),
            Key = ByteString.CopyFromUtf8("lag"),
            Value = ByteString.CopyFromUtf8("lag"),
        };
        LatencyHistogram lag = new();
        while (!phase.IsOver)
        {
            PutResponse written = await leader.PutAsync(put);
            long acknowledged = Stopwatch.GetTimestamp();
            // Without a deadline the node's own ends the call.
            await reader.RangeAsync(new RangeRequest { Table = put.Table, Key = put.Key, MinRevision = written.Header.Revision });
            if (phase.IsMeasuring)
                lag.Add(Stopwatch.GetElapsedTime(acknowledged));
            await Task.Delay(Pause, TimeProvider.System);
        }

        return lag;
    }
}
