using Regatta.Benchmarks;
using Regatta.Benchmarks.Compare;
using Regatta.Benchmarks.Edge;
using Regatta.Benchmarks.Fleet;
using Regatta.Benchmarks.Gateways;
using Regatta.Benchmarks.Large;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Soak;
using Regatta.Benchmarks.Sweep;

return args switch
{
    ["load", .. var rest] => await LoadBenchmark.RunAsync(rest),
    ["raft", .. var rest] => await RaftBenchmark.RunAsync(rest),
    ["watch", .. var rest] => await WatchBenchmark.RunAsync(rest),
    ["compare", .. var rest] => await Comparison.RunAsync(rest),
    ["sweep", .. var rest] => await SweepBenchmark.RunAsync(rest),
    ["soak", .. var rest] => await SoakRun.RunAsync(rest),
    ["edge", .. var rest] => await EdgeRun.RunAsync(rest),
    ["large", .. var rest] => await LargeBenchmark.RunAsync(rest),
    ["release", .. var rest] => await ReleaseBenchmark.RunAsync(rest),
    ["cache", .. var rest] => await CacheBenchmark.RunAsync(rest),
    ["gateways", .. var rest] => await GatewayBenchmark.RunAsync(rest),
    ["fleet", .. var rest] => await FleetBenchmark.RunAsync(rest),
    [FleetWriter.Command, var address] => await FleetWriter.RunAsync(address),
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

        {CompareOptions.Usage}

        {SweepOptions.Usage}

        {SoakRun.Usage}

        {EdgeRun.Usage}

        {LargeBenchmark.Usage}

        {ReleaseBenchmark.Usage}

        {CacheBenchmark.Usage}

        {GatewayBenchmark.Usage}

        {FleetBenchmark.Usage}
        """);
    return 2;
}
