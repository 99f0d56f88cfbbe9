using System.Collections.Immutable;
using System.Net;
using System.Net.Security;
using System.Net.Sockets;
using Grpc.Net.Client;
using Regatta.Security;
using Regatta.Security.Connections;

namespace Regatta.Protocol.Channels;

/// <summary>Creates the gRPC channel to one node, and opens its connections. Thread-safe.</summary>
internal sealed class TcpGrpcChannelFactory(Uri address, ChannelSettings settings, SocketReadCounter activity)
{
    private readonly Dialer _dialer = new(settings.ConnectTimeout, settings.Clock)
    {
        Mtu = new(),
        Resolver = settings.Resolver,
        WaitsForSlowLookup = settings.WaitsForSlowLookup,
    };

    /// <summary>The handler of the open channel. Null unless <see cref="ChannelSettings.ReplacesSilentConnections"/> is set.</summary>
    public ReconnectingHandler? Reconnector { get; private set; }

    public GrpcChannel Open()
    {
        if (settings.ReplacesSilentConnections)
            Reconnector = new ReconnectingHandler(address, settings.ConnectTimeout, CreatePool);
        UnsentRequestDetector handler = new(Reconnector ?? CreatePool(onIdle: null));
        return GrpcChannel.ForAddress(address, new GrpcChannelOptions
        {
            HttpHandler = settings.FormatVersion is { } version ? new FormatVersionHeaderHandler(version, handler) : handler,
            DisposeHttpClient = true,
            MaxReceiveMessageSize = settings.MaxReceiveBytes,
            MaxSendMessageSize = null,
        });
    }

    private HttpMessageHandler CreatePool(IdleConnectionCallback? onIdle) => address.Scheme == Uri.UriSchemeHttps
        ? new CertificateRenewalHandler(settings.Certificates, certificates => CreateHandler(certificates, onIdle))
        : CreateHandler(certificates: null, onIdle);

    // The callback runs all phases, so that a failure in any of them leads to the next address. The handler skips its own TLS handshake
    // when it gets an SslStream. Its ConnectTimeout stays off: that reports a cancellation, which looks like a call that failed midway.
    private SocketsHttpHandler CreateHandler(Certificates? certificates, IdleConnectionCallback? onIdle) => new()
    {
        EnableMultipleHttp2Connections = true,
        KeepAlivePingDelay = DeadConnectionDetector.GetHandlerPingDelay(settings.PingDelay),
        KeepAlivePingTimeout = DeadConnectionDetector.HttpHandlerPingTimeout,
        ConnectCallback = (context, token) => new(ConnectAsync(context.DnsEndPoint, certificates, onIdle, token)),
        PlaintextStreamFilter = static (context, _) => new(new Http2PrefaceAwaitingStream(context.PlaintextStream)),
        UseProxy = false,
        InitialHttp2StreamWindowSize = settings.StreamWindowBytes,
    };

    private Task<Stream> ConnectAsync(
        DnsEndPoint target, Certificates? certificates, IdleConnectionCallback? onIdle, CancellationToken token)
    {
        Dialer dialer = _dialer with { Proxy = certificates is null ? null : settings.ProxySelector(address) };
        return dialer.ConnectAsync(
            settings.ConnectTo.GetValueOrDefault(target, target),
            (socket, attemptToken) => HandshakeAsync(dialer, socket, certificates, onIdle, attemptToken), token);
    }

    private async Task<Stream> HandshakeAsync(
        Dialer dialer, Socket socket, Certificates? certificates, IdleConnectionCallback? onIdle, CancellationToken token)
    {
        ActivityTrackingStream transport = new(socket, settings.ConnectTimeout, activity, settings.Clock);
        Stream stream = transport;
        try
        {
            if (certificates?.ForClient(address.IdnHost) is { } options)
            {
                options.ApplicationProtocols = [SslApplicationProtocol.Http2];
                SslStream tls = new(transport);
                stream = tls;
                await dialer.RunPhaseAsync(ConnectPhase.Tls, phaseToken => tls.AuthenticateAsClientAsync(options, phaseToken), token)
                    .ConfigureAwait(false);
            }

            await dialer.RunPhaseAsync(ConnectPhase.Http2Preface, phaseToken =>
                Http2PrefaceAwaitingStream.ExchangeAsync(stream, phaseToken), token)
                .ConfigureAwait(false);
            transport.EndHandshake(settings, onIdle);
            return stream;
        }
        catch
        {
            await stream.DisposeAsync().ConfigureAwait(false);
            throw;
        }
    }
}
