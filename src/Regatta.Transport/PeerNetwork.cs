using System.Collections.Concurrent;
using System.Collections.Immutable;
using System.Net;
using System.Text;
using Microsoft.Extensions.Logging;

namespace Regatta.Transport;

/// <summary>
/// The RPC transport within a site: keeps one connection to each other node, which carries the calls of all Raft groups in both directions.
/// The node with the lower id dials. Knows nothing of Raft itself. Thread-safe, except for closing.
/// </summary>
internal sealed class PeerNetwork : IAsyncDisposable
{
    private readonly ConcurrentDictionary<long, PeerLink> _links = new();

    /// <summary>The current HOST:PORT of every node, by id. Initialized from <see cref="PeerNetworkOptions.Members"/>.</summary>
    private readonly ConcurrentDictionary<long, string> _members;
    private readonly Dictionary<long, (CancellationTokenSource End, Task Running)> _dialling = [];
    private readonly IncomingCallCount _served = new();
    private readonly PeerNetworkOptions _options;
    private readonly ConnectionLog _journal;
    private readonly PeerListener _listener;
    private readonly PeerSessions _sessions;
    private readonly TimeProvider _time;
    private readonly CancellationTokenSource _stopping = new();
    private bool _isStarted;
    private bool _isClosed;

    /// <exception cref="ArgumentException">An address is invalid, or this node is not a member.</exception>
    public PeerNetwork(PeerNetworkOptions options, IPeerHandler handler, ILoggerFactory loggers, TimeProvider time)
    {
        if (!options.Members.ContainsKey(options.NodeId))
            throw new ArgumentException($"Node {options.NodeId} is not among the members", nameof(options));
        if (Encoding.UTF8.GetByteCount(options.SiteName) > Hello.MaxSiteBytes)
            throw new ArgumentException($"The site's name is longer than {Hello.MaxSiteBytes} bytes", nameof(options));
        ILogger logger = loggers.CreateLogger<PeerNetwork>();
        ConnectionLog journal = new(logger, time);
        _members = new ConcurrentDictionary<long, string>(options.Members);
        (_options, _journal, _time) = (options with { Members = _members }, journal, time);
        foreach (long id in _members.Keys.Where(id => id != options.NodeId))
            _links[id] = NewLink(id);
        _sessions = new PeerSessions(_options, _links, handler, _served, journal, time);
        _listener = new PeerListener(
            PeerAddress.ToListen(options.ListenAddress),
            socket => _sessions.RunAsync(socket, dialled: null, host: null, _stopping.Token),
            journal,
            time);
    }

    private SemaphoreSlim Turn { get; } = new(1);

    /// <summary>
    /// Raised when a connection opens or closes. Events can arrive out of order, so handlers should read the peer's current state. They
    /// must be fast and must not throw.
    /// </summary>
    public event Action<PeerLink>? PeerChanged;

    /// <summary>
    /// The address that this node listens on. If port 0 was requested, <c>StartAsync</c> replaces it with the assigned port.
    /// </summary>
    public IPEndPoint ListensAt => _listener.Address;

    public IEnumerable<PeerLink> Peers => _links.Values;

    /// <summary>HOST:PORT of every node, this one included.</summary>
    public IReadOnlyDictionary<long, string> Members => _members;

    /// <summary>The link to another node. For a node that is not a member, returns a link that never connects.</summary>
    public PeerLink this[long nodeId] => _links.TryGetValue(nodeId, out PeerLink? link) ? link : NewLink(nodeId);

    /// <summary>A description of each disconnected peer, with its id, its address and the reason why it is not connected.</summary>
    public ImmutableArray<string> Unreachable =>
    [
        .. _links.Values.Where(link => !link.IsConnected).OrderBy(link => link.NodeId).Select(
            link =>
                $"node {link.NodeId} ({_members.GetValueOrDefault(link.NodeId)}) "
                + $"{_journal.Reason(link.NodeId) ?? "is not connected"}"),
    ];

    /// <summary>A description of each peer that dials this node from two machines.</summary>
    public ImmutableArray<string> Clones => [.. _links.Values.Select(static link => link.Current?.CloneFinding).OfType<string>()];

    /// <summary>
    /// Starts listening and dialling the other nodes, without waiting for them to connect. Does nothing if already started.
    /// </summary>
    /// <exception cref="IOException">The node cannot listen on its address.</exception>
    public async Task StartAsync(CancellationToken cancellationToken)
    {
        await Turn.WaitAsync(cancellationToken).ConfigureAwait(false);
        try
        {
            if (_isStarted)
                return;
            _listener.Start(_stopping.Token);
            _isStarted = true;
            Dial();
        }
        finally
        {
            Turn.Release();
        }
    }

    /// <summary>Updates the members and their addresses, and closes the connections to removed members.</summary>
    /// <param name="members">HOST:PORT of every node, this one included.</param>
    public async Task SetMembersAsync(IReadOnlyDictionary<long, string> members)
    {
        await Turn.WaitAsync(CancellationToken.None).ConfigureAwait(false);
        try
        {
            await ReplaceAsync(members).ConfigureAwait(false);
        }
        finally
        {
            Turn.Release();
        }
    }

    private async Task ReplaceAsync(IReadOnlyDictionary<long, string> members)
    {
        foreach ((long id, string address) in members)
        {
            _members[id] = address;
            if (id != _options.NodeId)
                _links.GetOrAdd(id, NewLink);
        }

        foreach (long id in _members.Keys.Where(id => !members.ContainsKey(id)))
        {
            _members.TryRemove(id, out _);
            if (_links.TryRemove(id, out PeerLink? link))
                link.Close("it was removed from this site");
            if (_dialling.Remove(id, out var dialler))
                await EndAsync(dialler.End, dialler.Running).ConfigureAwait(false);
        }

        if (_isStarted)
            Dial();
    }

    /// <summary>Fails all calls in flight, closes all connections, and cancels and awaits the handlers of requests.</summary>
    public async ValueTask DisposeAsync()
    {
        if (_isClosed)
            return;
        _isClosed = true;
        await _stopping.CancelAsync().ConfigureAwait(false);
        foreach ((CancellationTokenSource end, Task running) in _dialling.Values)
            await EndAsync(end, running).ConfigureAwait(false);
        await _listener.Stopped.ConfigureAwait(false);
        await _served.EndAsync().ConfigureAwait(false);
        _stopping.Dispose();
    }

    private static async Task EndAsync(CancellationTokenSource end, Task running)
    {
        await end.CancelAsync().ConfigureAwait(false);
        await running.ConfigureAwait(false);
        end.Dispose();
    }

    private PeerLink NewLink(long nodeId) => new(nodeId, link => PeerChanged?.Invoke(link));

    private void Dial()
    {
        foreach (long id in _links.Keys.Where(id => id > _options.NodeId && !_dialling.ContainsKey(id)))
        {
            CancellationTokenSource end = CancellationTokenSource.CreateLinkedTokenSource(_stopping.Token);
            PeerDialer dialler = new(id, _options, _sessions, _journal, _time);
            _dialling.Add(id, (end, Task.Run(() => dialler.RunAsync(end.Token), CancellationToken.None)));
        }
    }
}
