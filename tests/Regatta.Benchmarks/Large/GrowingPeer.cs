using System.Diagnostics;
using Grpc.Core;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Large;

/// <summary>Another store, which gets the <see cref="Dataset"/> in sorted transactions until its time or memory is used up.</summary>
internal sealed class GrowingPeer(string name, Site site, TimeSpan budget)
{
    // etcd allows 128 operations in a transaction.
    private const int PutsPerTransaction = 125;
    private const int Writers = 16;

    private readonly Stopwatch _loadTimer = new();
    private int _claimed;
    private bool _isFull;

    public string Name => name;

    public Site Site => site;

    public int Keys { get; private set; }

    public TimeSpan LoadTime => _loadTimer.Elapsed;

    /// <returns>False if the time or the memory was used up first.</returns>
    public async Task<bool> GrowAsync(int keys)
    {
        Dataset dataset = new(keys);
        using GrpcChannel channel = site.Connect((await site.PrepareLeaderLoadAsync()).Endpoints[0]);
        _loadTimer.Start();
        await Task.WhenAll(Enumerable.Range(0, Writers).Select(_ => WriteAsync()));
        _loadTimer.Stop();
        Keys = _claimed = Math.Min(_claimed, keys);
        return Keys == keys;

        async Task WriteAsync()
        {
            while (CanLoad(Volatile.Read(ref _claimed))
                && Interlocked.Add(ref _claimed, PutsPerTransaction) - PutsPerTransaction is var first && first < keys)
            {
                IEnumerable<int> numbers = Enumerable.Range(first, Math.Min(PutsPerTransaction, keys - first));
                await site.RetryAsync<bool, RpcException>(
                    () => site.PutAllAsync(channel, numbers.Select(number => (Dataset.Key(number), dataset.Value(number)))));
            }
        }
    }

    // etcd would exhaust the machine before its time is up.
    private bool CanLoad(int claimed)
    {
        if (claimed % 10_000 == 0 && ProcessStatus.MiB(site.Pids[0], "RssAnon") > GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 2 >> 20)
            _isFull = true;
        return !_isFull && LoadTime < budget;
    }
}
