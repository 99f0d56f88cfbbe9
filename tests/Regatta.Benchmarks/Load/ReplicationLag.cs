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
    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(10);

    public static async Task<LatencyHistogram> MeasureAsync(LoadOptions options, IPEndPoint follower, LoadPhase phase)
    {
        using GrpcChannel leaderChannel = GrpcChannel.ForAddress($"http://{options.Endpoints[0]}");
        using GrpcChannel followerChannel = GrpcChannel.ForAddress($"http://{follower}");
        KV.KVClient leader = new(leaderChannel), reader = new(followerChannel);
        PutRequest put = new()
        {
            Table = ByteString.CopyFromUtf8(options.Table),
            Key = ByteString.CopyFromUtf8("lag"),
        };
        LatencyHistogram lag = new();
        while (!phase.IsFinished)
        {
            put.Value = ByteString.CopyFrom(Guid.NewGuid().ToByteArray());
            PutResponse written = await leader.PutAsync(put, deadline: LoadBenchmark.Deadline());
            long ackedAt = Stopwatch.GetTimestamp();
            RangeRequest read = new() { Table = put.Table, Key = put.Key, MinRevision = written.Header.Revision };
            // Go Regatta ignores the revision, so it is polled.
            while ((await reader.RangeAsync(read, deadline: LoadBenchmark.Deadline())).Kvs.FirstOrDefault()?.Value != put.Value)
                await Task.Delay(PollInterval, TimeProvider.System);
            if (phase.IsMeasuring)
                lag.Add(Stopwatch.GetElapsedTime(ackedAt));
            // At random, or every write would come just after a follower site that polls has done so.
            await Task.Delay(PollInterval + (TimeSpan.FromMilliseconds(lag.MaxMs) * Random.Shared.NextDouble()), TimeProvider.System);
        }

        return lag;
    }
}
