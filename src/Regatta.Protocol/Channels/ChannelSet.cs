using System.Collections.Concurrent;
using System.Collections.Immutable;
using System.Net;
using Grpc.Core;
using Regatta.Protocol.Parsing;
using Regatta.Security;
using Regatta.Security.Connections;

namespace Regatta.Protocol.Channels;

/// <summary>
/// Provides client-side failover between several nodes, opening a gRPC channel to each on demand. All callers use the same node. When one
/// of them reports that the node has failed, they all switch to the one whose last failure is oldest. Thread-safe.
/// </summary>
public sealed class ChannelSet : IDisposable
{
    private readonly ChannelSettings _settings;
    private readonly ConcurrentDictionary<Uri, Lazy<ChannelBase>> _channels = new();
    private readonly ConcurrentDictionary<Uri, SocketReadCounter> _receiveActivityByNode = new();
    private readonly ConcurrentDictionary<Uri, ReconnectingHandler?> _reconnectorsByNode = new();
    private volatile RouteList _routes;

    /// <param name="addresses">
    /// The nodes' URLs, each http://HOST:PORT or https://HOST:PORT. If the list is empty, supply addresses with <see cref="Redirect"/>
    /// before reading <see cref="Current"/>.
    /// </param>
    /// <param name="settings">The settings that all channels use.</param>
    /// <param name="first">The index of the first node to use, modulo the number of addresses.</param>
    public ChannelSet(ImmutableArray<Uri> addresses, ChannelSettings settings, int first = 0)
    {
        _settings = settings;
        _routes = CreateRouteList(addresses, first);
    }

    /// <summary>Creates a set that shares the connections of another one, but chooses its own nodes. Dispose of both together.</summary>
    internal ChannelSet(ChannelSet other)
    {
        (_settings, _channels, _receiveActivityByNode) = (other._settings, other._channels, other._receiveActivityByNode);
        _reconnectorsByNode = other._reconnectorsByNode;
        _routes = CreateRouteList(other.Addresses, other._routes.CurrentIndex);
    }

    public int Count => _routes.Addresses.Length;

    public ImmutableArray<Uri> Addresses => _routes.Addresses;

    /// <summary>The node that new calls should go to.</summary>
    public ChannelRoute Current
    {
        get
        {
            RouteList nodes = _routes;
            return nodes.GetRoute(Volatile.Read(ref nodes.CurrentIndex));
        }
    }

    /// <summary>The address of <see cref="Current"/>. Reading it opens no channel, and works after <see cref="Dispose"/>.</summary>
    internal Uri CurrentAddress
    {
        get
        {
            RouteList nodes = _routes;
            return nodes.Addresses[Volatile.Read(ref nodes.CurrentIndex)];
        }
    }

    internal int? MaxReceiveBytes => _settings.MaxReceiveBytes;

    /// <summary>Replaces the list of nodes for new calls. Calls in progress are not affected.</summary>
    /// <param name="addresses">The new addresses. Must not be empty.</param>
    /// <param name="first">The index of the first node to use, modulo the number of addresses.</param>
    public void Redirect(ImmutableArray<Uri> addresses, int first)
    {
        ArgumentOutOfRangeException.ThrowIfZero(addresses.Length, nameof(addresses));
        _routes = CreateRouteList(addresses, first);
    }

    /// <summary>Returns the node to try after the given one. Unlike <see cref="Leave"/>, this does not switch to it.</summary>
    public ChannelRoute After(ChannelRoute route)
    {
        ArgumentNullException.ThrowIfNull(route);
        RouteList nodes = _routes;
        return nodes.GetRoute(nodes.GetNextIndex(route.Index));
    }

    /// <summary>Fails over from the given node to the next one. Does nothing if another caller has already switched away from it.</summary>
    public void Leave(ChannelRoute route)
    {
        ArgumentNullException.ThrowIfNull(route);
        RouteList nodes = _routes;
        if (route.Index < nodes.Addresses.Length && nodes.Addresses[route.Index] == route.Address)
            nodes.FailOver(route.Index, nodes.GetNextIndex(route.Index));
    }

    public void Dispose()
    {
        // Dispose in sorted order: dictionary order differs between processes, and simulation tests must be deterministic.
        foreach ((_, Lazy<ChannelBase> channel) in _channels.ToArray().OrderBy(static pair => pair.Key.AbsoluteUri, StringComparer.Ordinal))
        {
            if (channel.IsValueCreated)
                ((IDisposable)channel.Value).Dispose();
        }
    }

    /// <summary>Returns the routes to all nodes but the given one.</summary>
    internal IEnumerable<ChannelRoute> GetRoutesExcept(ChannelRoute route)
    {
        RouteList nodes = _routes;
        return Enumerable.Range(0, nodes.Addresses.Length).Where(index => nodes.Addresses[index] != route.Address).Select(nodes.GetRoute);
    }

    /// <summary>Like <see cref="Leave"/>, but fails over to a node of the caller's choice.</summary>
    internal void FailOver(ChannelRoute from, ChannelRoute to)
    {
        RouteList nodes = _routes;
        int current = Volatile.Read(ref nodes.CurrentIndex);
        if (nodes.Addresses[current] == from.Address && nodes.Addresses.IndexOf(to.Address) is >= 0 and var next)
            nodes.FailOver(current, next);
    }

    /// <summary>Calls a node that need not be listed yet. After a <see cref="Redirect"/> to it, calls use the same connection.</summary>
    internal CallInvoker GetInvoker(Uri address) => CreateRouteList([address], first: 0).GetRoute(0).Invoker;

    internal SocketReadCounter GetReadCounter(Uri address) =>
        _receiveActivityByNode.GetOrAdd(address, static _ => new SocketReadCounter());

    /// <returns>Null if the node's channel does not replace its connections.</returns>
    internal ReconnectingHandler.WaitingCall? BeginWaitingCall(ChannelRoute node) =>
        _reconnectorsByNode.GetValueOrDefault(node.Address)?.BeginWaitingCall();

    private RouteList CreateRouteList(ImmutableArray<Uri> addresses, int first) =>
        new(addresses,
        [
            .. addresses.Select(address => _channels.GetOrAdd(address, node => new Lazy<ChannelBase>(() => OpenChannelTo(node)))),
        ])
        {
            LimitsResponseMemory = _settings.LimitsResponseMemory,
            CurrentIndex = addresses.IsEmpty ? 0 : first % addresses.Length,
        };

    private ChannelBase OpenChannelTo(Uri address)
    {
        if (_settings.OpenChannel?.Invoke(address, _settings, GetReadCounter(address)) is { } custom)
            return custom;
        TcpGrpcChannelFactory factory = new(address, _settings, GetReadCounter(address));
        ChannelBase channel = factory.Open();
        _reconnectorsByNode[address] = factory.Reconnector;
        return channel;
    }

    /// <summary>One list of node addresses with their channels; <c>Redirect</c> replaces it as a whole.</summary>
    private sealed class RouteList(ImmutableArray<Uri> addresses, Lazy<ChannelBase>[] channels)
    {
        public int CurrentIndex;

        // For each node, the value of _failureSequence at its last failure.
        private readonly long[] _lastFailureSequenceByNode = new long[addresses.Length];
        private long _failureSequence;

        public ImmutableArray<Uri> Addresses => addresses;

        public bool LimitsResponseMemory { get; init; }

        public ChannelRoute GetRoute(int index)
        {
            CallInvoker invoker = channels[index].Value.CreateCallInvoker();
            return new(index, addresses[index], LimitsResponseMemory ? new MemoryLimitedCallInvoker(invoker) : invoker);
        }

        /// <summary>Returns the other node whose last failure is oldest. Among equals, it is the next in the list.</summary>
        public int GetNextIndex(int index) => Enumerable.Range(index + 1, Math.Max(1, addresses.Length - 1))
            .Select(next => next % addresses.Length).MinBy(next => Volatile.Read(ref _lastFailureSequenceByNode[next]));

        public void FailOver(int from, int to)
        {
            if (Interlocked.CompareExchange(ref CurrentIndex, to, from) == from)
                Volatile.Write(ref _lastFailureSequenceByNode[from], Interlocked.Increment(ref _failureSequence));
        }
    }
}

/// <summary>The node that a <c>ChannelSet</c> has selected for a call, with the gRPC invoker that reaches it.</summary>
/// <param name="Index">The node's position in <c>ChannelSet.Addresses</c>.</param>
public sealed record ChannelRoute(int Index, Uri Address, CallInvoker Invoker);

/// <summary>Timeouts, limits and certificates of the gRPC channels in a <c>ChannelSet</c>.</summary>
public sealed record ChannelSettings
{
    /// <summary>How long to wait for an answer in each phase of connecting: name lookup, TCP, proxy, TLS and HTTP/2 preface.</summary>
    public required TimeSpan ConnectTimeout { get; init; }

    /// <summary>Idle time after which a keepalive ping is sent.</summary>
    public required TimeSpan PingDelay { get; init; }

    /// <summary>How long no bytes may flow after a keepalive ping. Then the connection and all its calls are aborted.</summary>
    public required TimeSpan PingTimeout { get; init; }

    /// <summary>The maximum size of a received message in bytes, or null for no limit.</summary>
    public required int? MaxReceiveBytes { get; init; }

    /// <summary>
    /// The initial HTTP/2 window of a call: bytes that the server may send before the client has read any. With the default of 65535 a
    /// large reply needs several round trips until the window has grown.
    /// </summary>
    public int StreamWindowBytes { get; init; } = 65_535;

    public required TimeProvider Clock { get; init; }

    /// <summary>Maps a node's address to the one to dial instead. TLS and HTTP still use the node's own address.</summary>
    public ImmutableDictionary<DnsEndPoint, DnsEndPoint> ConnectTo { get; init; } = ImmutableDictionary<DnsEndPoint, DnsEndPoint>.Empty;

    /// <summary>For https:// addresses: the certificate to send, and the CAs to trust.</summary>
    public CertificateStore Certificates { get; init; } = CertificateStore.OfSystem;

    /// <summary>The wire version that a node sends as a header in its calls to other sites. Null for clients.</summary>
    public int? FormatVersion { get; init; }

    /// <summary>Whether to limit the memory of parsed replies; see <see cref="RemoteMessageParser"/>.</summary>
    internal bool LimitsResponseMemory { get; init; }

    /// <summary>Whether to leave a silent connection before its ping times out; see <see cref="ReconnectingHandler"/>.</summary>
    internal bool ReplacesSilentConnections { get; init; }

    /// <summary>Returns the proxy for a new connection to an https:// address, or null to connect directly.</summary>
    internal Func<Uri, HttpsProxy?> ProxySelector { get; init; } = static _ => HttpsProxy.FromEnvironment;

    internal HostNameResolver Resolver { get; init; } = HostNameResolver.Default;

    /// <inheritdoc cref="Dialer.WaitsForSlowLookup"/>
    internal bool WaitsForSlowLookup { get; init; }

    /// <summary>Opens channels over a custom transport, such as a simulated network. If null, channels use TCP.</summary>
    internal OpenChannel? OpenChannel { get; init; }
}

/// <summary>Opens a channel over a custom transport, such as a simulated network. The channel must be <see cref="IDisposable"/>.</summary>
internal delegate ChannelBase OpenChannel(Uri address, ChannelSettings settings, SocketReadCounter activity);
