using Regatta.Benchmarks;
using Regatta.Benchmarks.Load;

return args switch
{
    ["load", .. var rest] => await LoadBenchmark.RunAsync(rest),
    ["raft", .. var rest] => await RaftBenchmark.RunAsync(rest),
    ["watch", .. var rest] => await WatchBenchmark.RunAsync(rest),
    ["fan-out", .. var rest] => await FanOutBenchmark.RunAsync(rest),
    ["leases", .. var rest] => await LeaseBenchmark.RunAsync(rest),
    _ => Usage(),
};

static int Usage()
{
    Console.Error.WriteLine(
        $"""
        {LoadOptions.Usage}

        usage: dotnet run -c Release --project tests/Regatta.Benchmarks -- raft [--groups 1,100] [--callers 1,64,256] [--seconds 5]
                   [--warmup 3] [--value-bytes 128] [--idle-seconds 0] [--directory DIR]
        Puts into the Raft groups of one node, in this process: batching, log, apply and RocksDB, without gRPC.

        usage: dotnet run -c Release --project tests/Regatta.Benchmarks -- watch [--endpoint 127.0.0.1:8443] [--table default]
                   [--watchers 1000] [--stalled 0] [--rate 1000] [--seconds 10] [--value-bytes 128] [--server-pid PID]
        Watches on a running node, one per key, while those keys are written: latency of the events, memory of the node before and after.

        usage: dotnet run -c Release --project tests/Regatta.Benchmarks -- fan-out [--endpoint 127.0.0.1:2379] [--watchers 1000]
                   [--callers 8] [--seconds 10] [--warmup 5] [--value-bytes 128] [--server-pids PID]
        Watches of the same keys by etcd's API, while callers put as fast as they can: events that all watches got together.

        usage: dotnet run -c Release --project tests/Regatta.Benchmarks -- leases [--endpoint 127.0.0.1:2379] (--waiters N | --expiring N)
        By etcd's API: seconds until N callers have each had one lock, or seconds that the last of N leases that end together is late.
        """);
    return 2;
}
