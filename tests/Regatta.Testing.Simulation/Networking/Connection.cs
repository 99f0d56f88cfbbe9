using System.Net;
using System.Net.Sockets;
using System.Security.Authentication;
using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>
/// The client's end of an HTTP/2 connection. It fails calls with the exceptions that <see cref="BrokenCall"/> expects of the real one. With
/// TLS the server learns the client's certificate, but the only check is that both sides have the same CAs.
/// </summary>
internal sealed class Connection
{
    private static readonly TimeSpan ServerKeepalive = TimeSpan.FromSeconds(80);

    private readonly Network _network;
    private readonly DnsEndPoint _endpoint;
    private readonly bool _usesTls;
    private readonly SocketReadCounter _activity;
    private readonly Pipe _toServer;
    private readonly Pipe _toClient;
    private readonly HashSet<ClientCall> _calls = [];
    private int _roundTripsLeft;
    private object? _silence;
    private bool _isClosed;

    public Connection(Network network, Machine client, Uri address, ChannelSettings settings, SocketReadCounter activity)
    {
        DnsEndPoint named = new(address.Host, address.Port);
        (_network, Client, Settings, _activity) = (network, client, settings, activity);
        (_endpoint, _usesTls) = (settings.ConnectTo.GetValueOrDefault(named, named), address.Scheme == Uri.UriSchemeHttps);
        Machine server = network.Machines.GetValueOrDefault(_endpoint.Host, client);
        Proxy = network.Proxies.GetValueOrDefault(_endpoint.Port);
        (_toServer, _toClient) = (new Pipe(network, client, server, Proxy), new Pipe(network, server, client, Proxy));
        ClientPort = ++network.LastClientPort;
        network.Connections.Add(this);
        _roundTripsLeft = HandshakeRoundTrips;
        Handshake();
    }

    public Machine Client { get; }

    /// <summary>Nodes tell connections apart by it.</summary>
    public int ClientPort { get; }

    public Proxy? Proxy { get; }

    public Scheduler Scheduler => _network.Scheduler;

    public ChannelSettings Settings { get; }

    /// <summary>Null until the server has accepted it.</summary>
    public AcceptedConnection? Server { get; private set; }

    public bool TakesCalls { get; private set; } = true;

    // TCP, TLS and the preface of HTTP/2.
    private int HandshakeRoundTrips => _usesTls ? 3 : 2;

    public static Status NeverSent(Exception cause) =>
        new(StatusCode.Unavailable, cause.Message, new HttpRequestException(HttpRequestError.ConnectionError, cause.Message, cause));

    public void Add(ClientCall call)
    {
        _calls.Add(call);
        if (_roundTripsLeft == 0)
            call.Transmit();
    }

    public void Remove(ClientCall call) => _calls.Remove(call);

    public void ToServer(Action arrive) => _toServer.Send(arrive);

    public void ToClient(Action arrive) => _toClient.Send(() =>
    {
        if (_isClosed)
            return;
        _activity.RecordRead();
        arrive();
    });

    public void GoAway() => TakesCalls = false;

    public void Reset() => Close(new SocketException((int)SocketError.ConnectionReset));

    public void Close(Exception cause)
    {
        if (_isClosed)
            return;
        (_isClosed, TakesCalls) = (true, false);
        Status broken = new(StatusCode.Unavailable, cause.Message, new IOException(cause.Message, cause));
        foreach (ClientCall call in _calls.ToArray())
            call.End(_roundTripsLeft > 0 ? NeverSent(cause) : broken, []);
        ToServer(() =>
        {
            Server?.Abort();
            _network.Connections.Remove(this);
        });
    }

    /// <summary>Reacts to the present state of the links and machines.</summary>
    public void Review()
    {
        _toServer.Retransmit();
        _toClient.Retransmit();
        if (_toServer.State == LinkState.Refusing)
        {
            Client.After(TimeSpan.Zero, Reset);
        }
        else if (!_toServer.IsBlocked && !_toClient.IsBlocked)
        {
            _silence = null;
        }
        else if (_silence is null)
        {
            object silence = _silence = new();
            Client.After(Settings.PingDelay + Settings.PingTimeout, IfSilent(TimeOut));
            Server?.Machine.After(ServerKeepalive, IfSilent(Server.Abort));

            Action IfSilent(Action close) => () => (_silence == silence ? close : null)?.Invoke();
        }
    }

    private void TimeOut() => Close(new SocketException((int)SocketError.TimedOut));

    private void Handshake()
    {
        int left = _roundTripsLeft;
        Client.After(Settings.ConnectTimeout, () =>
        {
            if (_roundTripsLeft == left)
                TimeOut();
        });
        ToServer(() => ToClient(Server is null && Accept() is { } refusal ? () => Close(refusal) : Continue));
    }

    private void Continue()
    {
        // The answer to TCP's handshake is no read.
        if (_roundTripsLeft < HandshakeRoundTrips)
            _activity.RecordHandshakeRead(Settings.Clock.GetTimestamp());
        if (--_roundTripsLeft > 0)
        {
            Handshake();
            return;
        }
        foreach (ClientCall call in _calls)
            call.Transmit();
    }

    /// <returns>Why the connection is refused; null: it is accepted.</returns>
    private Exception? Accept()
    {
        if (_toServer.State == LinkState.Refusing
            || !_network.Listeners.TryGetValue((_endpoint.Host, Proxy?.Target ?? _endpoint.Port), out var port))
            return new SocketException((int)SocketError.ConnectionRefused);
        var certificate = _usesTls ? Settings.Certificates.Current.Certificate : null;
        if (_usesTls != port.Address.UsesTls || !port.Trusts(Settings.Certificates))
            return new AuthenticationException("the TLS handshake failed");
        _toServer.Receiver = port.Machine;
        Server = port.Accept(this, certificate);
        return null;
    }
}
