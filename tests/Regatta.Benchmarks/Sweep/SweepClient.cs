using System.Net;
using Grpc.Net.Client;
using Regatta.Benchmarks.Load;
using Regatta.Benchmarks.Sites;
using Regatta.Client;

namespace Regatta.Benchmarks.Sweep;

/// <summary>The connections that the callers of one row share. Disposing ends their calls and watches. Thread-safe.</summary>
internal sealed class SweepClient : IDisposable
{
    /// <summary>For a whole step, such as a turn. Single requests have no deadline, because a server spends time on each.</summary>
    public static readonly TimeSpan Timeout = TimeSpan.FromMinutes(5);

    public const int DefaultConnections = 4;

    private readonly GrpcChannel[] _channels;
    private readonly RegattaClient _dotNetClient;
    private uint _requests;
    private int _lastNumber;

    private SweepClient(Site site, IPEndPoint node, bool isEtcd, int connections)
    {
        Uri httpAddress = site.AddressOf(site is RegattaSite regatta && !isEtcd ? regatta.RestEndpointOf(node) : node);
        (Site, IsEtcd, Http) = (site, isEtcd, new(site.CreateHandler()) { BaseAddress = httpAddress });
        _channels = [.. Enumerable.Range(0, connections).Select(_ => Connect(site, node))];
        _dotNetClient = new(ClientOptions.Of(node.ToString()));
        DefaultTable = _dotNetClient.Table("default");
    }

    public Site Site { get; }

    /// <summary>Whether the connections serve etcd's API. If not, they serve <c>regatta.v1</c>.</summary>
    public bool IsEtcd { get; }

    /// <summary>For etcd's JSON gateway, or else for Regatta's HTTP API, over HTTP/1.1.</summary>
    public HttpClient Http { get; }

    /// <summary>Through the .NET client with its default options. It connects at its first call.</summary>
    public IKeyValueTable DefaultTable { get; }

    public static async Task<SweepClient> ConnectToLeaderAsync(Site site, int connections = DefaultConnections)
    {
        LoadOptions leader = await site.PrepareLeaderLoadAsync();
        return new(site, leader.Endpoints[0], leader.IsEtcd, connections);
    }

    public GrpcChannel NextChannel() => _channels[Interlocked.Increment(ref _requests) % _channels.Length];

    /// <summary>Counts from 1, so that callers can choose different keys and leases.</summary>
    public int NextNumber() => Interlocked.Increment(ref _lastNumber);

    public void Dispose()
    {
        Array.ForEach(_channels, static channel => channel.Dispose());
        Http.Dispose();
        _dotNetClient.Dispose();
    }

    // No large reply waits for the flow control of HTTP/2, and none is compressed.
    private static GrpcChannel Connect(Site site, IPEndPoint node)
    {
        SocketsHttpHandler handler = site.CreateHandler();
        handler.InitialHttp2StreamWindowSize = 1 << 24;
        return GrpcChannel.ForAddress(
            site.AddressOf(node),
            new() { HttpHandler = handler, DisposeHttpClient = true, MaxReceiveMessageSize = null, CompressionProviders = [] });
    }
}
