using System.Diagnostics;
using Grpc.Core;
using Grpc.Net.Client;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Large;

/// <summary>Another store, which gets the <see cref="Dataset"/> in sorted transactions until its time is used up.</summary>
internal sealed class GrowingPeer(string name, Site site, TimeSpan budget)
{
    // etcd allows 128 operations in a transaction.
    private const int PutsPerTransaction = 125;
    private const int Writers = 16;

    private readonly Stopwatch _loading = new();
    private int _claimed;

    public string Name => name;

    public Site Site => site;

    public int Keys { get; private set; }

    public TimeSpan LoadTime => _loading.Elapsed;

    /// <returns>False if the time was used up first.</returns>
    public async Task<bool> GrowAsync(int keys)
    {
        Dataset dataset = new(keys);
        using GrpcChannel channel = site.Connect((await site.AtLeaderAsync()).Endpoints[0]);
        _loading.Start();
        await Task.WhenAll(Enumerable.Range(0, Writers).Select(_ => WriteAsync()));
        _loading.Stop();
        Keys = _claimed = Math.Min(_claimed, keys);
        return Keys == keys;

        async Task WriteAsync()
        {
            while (LoadTime < budget && Interlocked.Add(ref _claimed, PutsPerTransaction) - PutsPerTransaction is var first && first < keys)
            {
                IEnumerable<int> numbers = Enumerable.Range(first, Math.Min(PutsPerTransaction, keys - first));
                await site.RetryAsync<bool, RpcException>(
                    () => site.PutAllAsync(channel, numbers.Select(number => (Dataset.Key(number), dataset.Value(number)))));
            }
        }
    }
}
