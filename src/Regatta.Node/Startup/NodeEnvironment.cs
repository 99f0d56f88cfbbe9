using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Logging;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Server.Options;

namespace Regatta.Node.Startup;

/// <inheritdoc cref="GrpcServer.Build"/>
internal delegate IPortServer BuildGrpcServer(
    string option, ListenAddress address, TlsPort? tls, Port port, Action<IServicePort> addServices, ClientConnections connections,
    ILoggerFactory loggers, RequestDelegate? http);

/// <summary>
/// Everything through which a node reaches its Raft groups and the network. The defaults are the real ones; the simulator has its own
/// (docs/design/decisions/0060). Immutable.
/// </summary>
internal sealed record NodeEnvironment
{
    public OpenGroups OpenGroups { get; init; } = GroupHosting.OpenAsync;

    /// <inheritdoc cref="ChannelSettings.OpenChannel"/>
    public OpenChannel? OpenChannel { get; init; }

    public BuildGrpcServer BuildGrpcServer { get; init; } = GrpcServer.Build;

    /// <summary>False: there is no port at rest.address, and no exporter of metrics. Both need sockets and the real clock.</summary>
    public bool ServesHttp { get; init; } = true;

    /// <summary>
    /// For the checks and webhooks of releases. A redirect to a login page would pass a check, and a proxy's own 502 would fail it.
    /// Connections expire so that DNS changes take effect.
    /// </summary>
    public Func<HttpMessageHandler> NewHttpHandler { get; init; } = static () => new SocketsHttpHandler
    {
        AllowAutoRedirect = false,
        UseProxy = false,
        UseCookies = false,
        PooledConnectionLifetime = TimeSpan.FromMinutes(1),
    };
}
