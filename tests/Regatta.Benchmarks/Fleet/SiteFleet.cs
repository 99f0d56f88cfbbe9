using System.Diagnostics;
using Grpc.Core;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;
using Regatta.Protocol.V1;

namespace Regatta.Benchmarks.Fleet;

/// <summary>A leader site and its followers, each of one node, and a client that writes to all tables in turn. Not thread-safe.</summary>
internal sealed class SiteFleet : IAsyncDisposable
{
    private static readonly TimeSpan PropagationTimeout = TimeSpan.FromMinutes(2);

    private readonly List<RegattaSite> _sites = [];
    private readonly List<Task> _observers = [];
    private readonly Arrivals _arrivals = new();
    private readonly CancellationTokenSource _stopping = new();
    private readonly FleetWriter _writer;
    private int _tableCount = 1;

    public SiteFleet(string program)
    {
        _sites.Add(new RegattaSite(program, new SiteSpec(Nodes: 1)));
        _writer = new FleetWriter(Leader.Endpoints[0]);
    }

    public RegattaSite Leader => _sites[0];

    /// <summary>Completes when all sites serve so many tables.</summary>
    public async Task CreateTablesAsync(int tables)
    {
        _tableCount = tables;
        foreach (RegattaSite site in _sites)
            await site.PrepareSpreadLoadAsync(tables);
    }

    /// <summary>Starts real nodes, spread over the upstreams, and waits until they serve all tables.</summary>
    public async Task<RegattaSite[]> AddSitesAsync(int count, params RegattaSite[] upstreams)
    {
        foreach (int[] batch in Enumerable.Range(0, count).Chunk(Environment.ProcessorCount))
        {
            foreach (int i in batch)
            {
                // In a real fleet, followers do not compete for the processors of the sites above them.
                SiteSpec shape = new(Nodes: 1, Upstream: upstreams[i % upstreams.Length]) { Niceness = upstreams[0] == Leader ? 15 : 19 };
                _sites.Add(new RegattaSite(Leader.Program, shape with { Options = [$"--site-name=site-{_sites.Count}"] }));
            }

            await CreateTablesAsync(_tableCount);
        }

        return [.. _sites[^count..]];
    }

    /// <summary>Starts light followers, spread over the upstreams. They count in <see cref="MeasurePropagationAsync"/>.</summary>
    public LightFollower[] AddLightFollowers(int count, params RegattaSite[] upstreams)
    {
        LightFollower[] added = [.. Enumerable.Range(0, count)
            .Select(i => new LightFollower($"light-{i}", upstreams[i % upstreams.Length].ReplicationAddress, _tableCount, _arrivals))];
        _observers.AddRange(added.Select(follower => follower.RunAsync(_stopping.Token)));
        return added;
    }

    /// <summary>Watches all tables of these sites, so that they count in <see cref="MeasurePropagationAsync"/>.</summary>
    public void Watch(IEnumerable<RegattaSite> sites) => _observers.AddRange(sites.Select(site => WatchAsync(site, _stopping.Token)));

    /// <inheritdoc cref="FleetWriter.WriteAsync"/>
    public Task<TimedWrite[]> WriteAsync(int rate, int seconds) => _writer.WriteAsync(_tableCount, rate, seconds);

    /// <summary>The times from each request until the last watched site or light follower had the change.</summary>
    /// <exception cref="TimeoutException">A change has not arrived everywhere.</exception>
    public async Task<LatencyHistogram> MeasurePropagationAsync(TimedWrite[] writes)
    {
        LatencyHistogram times = new();
        foreach (TimedWrite write in writes)
        {
            long? arrivedAt;
            while ((arrivedAt = _arrivals.FindLastArrival(write.Table, write.Revision, _observers.Count)) is null)
            {
                await await Task.WhenAny(_observers.Append(Task.Delay(TimeSpan.FromMilliseconds(100), TimeProvider.System)));
                if (Stopwatch.GetElapsedTime(write.Sent) > PropagationTimeout)
                    throw new TimeoutException($"revision {write.Revision} of table {write.Table} has not arrived everywhere");
            }

            times.Add(Stopwatch.GetElapsedTime(write.Sent, arrivedAt.Value));
        }

        return times;
    }

    public async ValueTask DisposeAsync()
    {
        await _stopping.CancelAsync();
        await Task.WhenAll(_sites.Select(static site => site.DisposeAsync().AsTask()));
        await _writer.DisposeAsync();
        try
        {
            await Task.WhenAll(_observers);
        }
        catch (Exception e) when (e is OperationCanceledException or RpcException { StatusCode: StatusCode.Cancelled })
        {
            // They end only this way.
        }

        _stopping.Dispose();
    }

    private async Task WatchAsync(RegattaSite site, CancellationToken stopping)
    {
        using GrpcChannel channel = GrpcChannel.ForAddress($"http://{site.Endpoints[0]}");
        using AsyncDuplexStreamingCall<WatchRequest, WatchResponse> call = new KV.KVClient(channel).Watch(cancellationToken: stopping);
        for (int table = 0; table < _tableCount; table++)
        {
            CreateWatch watch =
                new() { WatchId = (uint)table + 1, Table = FleetWriter.NameOf(table), Key = FleetWriter.Key, StartRevision = 1 };
            await call.RequestStream.WriteAsync(new WatchRequest { Create = watch }, stopping);
        }

        long[] revisions = new long[_tableCount];
        await foreach (WatchResponse message in call.ResponseStream.ReadAllAsync(stopping))
        {
            int table = (int)message.WatchId - 1;
            foreach (long revision in message.Events.Select(static change => change.Kv.ModRevision))
            {
                if (revision != ++revisions[table])
                    throw new InvalidDataException($"a watch got revision {revision} instead of {revisions[table]}");
                _arrivals.Add(table, revision);
            }
        }
    }
}
