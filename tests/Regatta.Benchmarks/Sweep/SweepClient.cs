using System.Net;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;

namespace Regatta.Benchmarks.Sweep;

/// <summary>The connections that the callers of one row share. Disposing ends their calls and watches. Thread-safe.</summary>
internal sealed class SweepClient : IDisposable
{
    /// <summary>For a whole step, such as a turn. Single requests have no deadline, because a server spends time on each.</summary>
    public static readonly TimeSpan Timeout = TimeSpan.FromMinutes(5);

    private const int Connections = 4;

    private readonly GrpcChannel[] _channels;
    private uint _requests;
    private int _lastNumber;

    private SweepClient(Site site, IPEndPoint node, bool isEtcd)
    {
        Uri address = new($"http://{node}");
        (Site, IsEtcd, Http) = (site, isEtcd, new(new SocketsHttpHandler { UseProxy = false }) { BaseAddress = address });
        // No large reply waits for the flow control of HTTP/2, and none is compressed.
        _channels = [.. Enumerable.Range(0, Connections).Select(_ => GrpcChannel.ForAddress(address, new()
        {
            HttpHandler = new SocketsHttpHandler { UseProxy = false, InitialHttp2StreamWindowSize = 1 << 24 },
            DisposeHttpClient = true,
            MaxReceiveMessageSize = null,
            CompressionProviders = [],
        }))];
    }

    public Site Site { get; }

    /// <summary>Whether the connections serve etcd's API. If not, they serve <c>regatta.v1</c>.</summary>
    public bool IsEtcd { get; }

    /// <summary>For the JSON gateway, over HTTP/1.1.</summary>
    public HttpClient Http { get; }

    public static async Task<SweepClient> ConnectToLeaderAsync(Site site)
    {
        LoadOptions leader = await site.PrepareLeaderLoadAsync();
        return new(site, leader.Endpoints[0], leader.IsEtcd);
    }

    public GrpcChannel NextChannel() => _channels[Interlocked.Increment(ref _requests) % Connections];

    /// <summary>Counts from 1, so that callers can choose different keys and leases.</summary>
    public int NextNumber() => Interlocked.Increment(ref _lastNumber);

    public void Dispose()
    {
        Array.ForEach(_channels, static channel => channel.Dispose());
        Http.Dispose();
    }
}
