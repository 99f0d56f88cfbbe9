using System.Collections.Concurrent;
using System.Collections.Immutable;
using System.Net;
using System.Text;
using Microsoft.Extensions.Logging;
using Regatta.Core;

namespace Regatta.Transport;

/// <summary>
/// The RPC transport within a site: keeps one connection to each other node, which carries the calls of all Raft groups in both directions.
/// The node with the lower id dials. Knows nothing of Raft itself. Thread-safe, except for closing.
/// </summary>
internal sealed class PeerNetwork : IAsyncDisposable
{
    private readonly ConcurrentDictionary<long, PeerLink> _links = new();

    private readonly ConcurrentDictionary<long, string> _memberAddresses;
    private readonly Dictionary<long, (CancellationTokenSource Cancellation, Task Loop)> _dialers = [];
    private readonly ActiveCallTracker _incomingCalls = new();
    private readonly PeerNetworkOptions _options;
    private readonly ConnectionLog _connectionLog;
    private readonly PeerListener _listener;
    private readonly PeerSessionRunner _sessions;
    private readonly TimeProvider _time;
    private readonly CancellationTokenSource _stopping = new();
    private bool _isStarted;
    private bool _isClosed;

    /// <exception cref="ArgumentException">An address is invalid, or this node is not a member.</exception>
    public PeerNetwork(PeerNetworkOptions options, IPeerHandler handler, ILoggerFactory loggers, TimeProvider time)
    {
        if (!options.Members.ContainsKey(options.NodeId))
            throw new ArgumentException($"Node {options.NodeId} is not among the members", nameof(options));
        if (Encoding.UTF8.GetByteCount(options.SiteName) > Hello.MaxSiteNameBytes)
            throw new ArgumentException($"The site's name is longer than {Hello.MaxSiteNameBytes} bytes", nameof(options));
        ILogger logger = loggers.CreateLogger<PeerNetwork>();
        ConnectionLog log = new(logger, time);
        _memberAddresses = new ConcurrentDictionary<long, string>(options.Members);
        (_options, _connectionLog, _time) = (options with { Members = _memberAddresses }, log, time);
        foreach (long id in _memberAddresses.Keys.Where(id => id != options.NodeId))
            _links[id] = NewLink(id);
        _sessions = new PeerSessionRunner(_options, _links, handler, _incomingCalls, log, time);
        _listener = new PeerListener(
            PeerAddress.ParseForListen(options.ListenAddress),
            socket => _sessions.RunAsync(socket, dialledId: null, host: null, _stopping.Token),
            log,
            time);
    }

    private SemaphoreSlim MembersLock { get; } = new(1);

    /// <summary>
    /// Raised when a connection opens or closes. Events can arrive out of order, so handlers should read the peer's current state. They
    /// must be fast and must not throw.
    /// </summary>
    public event Action<PeerLink>? ConnectionChanged;

    /// <summary>If port 0 was requested, <c>StartAsync</c> replaces it with the assigned port.</summary>
    public IPEndPoint LocalEndPoint => _listener.Address;

    public IEnumerable<PeerLink> Peers => _links.Values;

    /// <summary>HOST:PORT of every node, this one included.</summary>
    public IReadOnlyDictionary<long, string> Members => _memberAddresses;

    /// <summary>For a node that is not a member, returns a link that never connects.</summary>
    public PeerLink this[long nodeId] => _links.TryGetValue(nodeId, out PeerLink? link) ? link : NewLink(nodeId);

    public ImmutableArray<string> UnreachableNodeDescriptions =>
    [
        .. _links.Values.Where(link => !link.IsConnected).OrderBy(link => link.NodeId).Select(
            link =>
                $"node {link.NodeId} ({_memberAddresses.GetValueOrDefault(link.NodeId)}) "
                + $"{_connectionLog.GetFailureReason(link.NodeId) ?? "is not connected"}"),
    ];

    /// <summary>A description of each peer that dials this node from two machines.</summary>
    public ImmutableArray<string> ClonedNodeWarnings =>
        [.. _links.Values.Select(static link => link.Current?.CloneWarning).OfType<string>()];

    /// <summary>
    /// Starts listening and dialling the other nodes, without waiting for them to connect. Does nothing if already started.
    /// </summary>
    /// <exception cref="IOException">The node cannot listen on its address.</exception>
    public async Task StartAsync(CancellationToken cancellationToken)
    {
        using SemaphoreScope held = await MembersLock.EnterAsync(cancellationToken).ConfigureAwait(false);
        if (_isStarted)
            return;
        _listener.Start(_stopping.Token);
        _isStarted = true;
        StartDialers();
    }

    /// <param name="members">HOST:PORT of every node, this one included.</param>
    public async Task SetMembersAsync(IReadOnlyDictionary<long, string> members)
    {
        using SemaphoreScope held = await MembersLock.EnterAsync(CancellationToken.None).ConfigureAwait(false);
        foreach ((long id, string address) in members)
        {
            _memberAddresses[id] = address;
            if (id != _options.NodeId)
                _links.GetOrAdd(id, NewLink);
        }

        foreach (long id in _memberAddresses.Keys.Where(id => !members.ContainsKey(id)))
        {
            _memberAddresses.TryRemove(id, out _);
            if (_links.TryRemove(id, out PeerLink? link))
                link.Close("it was removed from this site");
            if (_dialers.Remove(id, out var dialer))
                await StopDialerAsync(dialer.Cancellation, dialer.Loop).ConfigureAwait(false);
        }

        if (_isStarted)
            StartDialers();
    }

    /// <summary>Fails all calls in flight, closes all connections, and cancels and awaits the handlers of requests.</summary>
    public async ValueTask DisposeAsync()
    {
        if (_isClosed)
            return;
        _isClosed = true;
        await _stopping.CancelAsync().ConfigureAwait(false);
        foreach ((CancellationTokenSource cancellation, Task loop) in _dialers.Values)
            await StopDialerAsync(cancellation, loop).ConfigureAwait(false);
        await _listener.Stopped.ConfigureAwait(false);
        await _incomingCalls.DrainAsync().ConfigureAwait(false);
        _stopping.Dispose();
    }

    private static async Task StopDialerAsync(CancellationTokenSource cancellation, Task loop)
    {
        await cancellation.CancelAsync().ConfigureAwait(false);
        await loop.ConfigureAwait(false);
        cancellation.Dispose();
    }

    private PeerLink NewLink(long nodeId) => new(nodeId, link => ConnectionChanged?.Invoke(link));

    private void StartDialers()
    {
        foreach (long id in _links.Keys.Where(id => id > _options.NodeId && !_dialers.ContainsKey(id)))
        {
            CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(_stopping.Token);
            PeerDialer dialer = new(id, _options, _sessions, _connectionLog, _time);
            _dialers.Add(id, (cancellation, Task.Run(() => dialer.RunAsync(cancellation.Token), CancellationToken.None)));
        }
    }
}
