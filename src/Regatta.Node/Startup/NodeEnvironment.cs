using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Logging;
using Regatta.Api.Transport;
using Regatta.Protocol.Channels;
using Regatta.Security.Connections;
using Regatta.Server.Features.Releases.Guards;
using Regatta.Server.Options;

namespace Regatta.Node.Startup;

/// <inheritdoc cref="GrpcServerBuilder.Build"/>
internal delegate IPortServer BuildGrpcServer(
    string option, ListenAddress address, TlsPort? tls, PortCallPolicy port, Action<IGrpcServiceRegistry> addServices,
    ClientConnections connections, ILoggerFactory loggers, RequestDelegate? http);

/// <summary>
/// The factories with which a node opens its Raft groups and network connections. The defaults are the real implementations, which the
/// simulator replaces (docs/contributing/simulator.md#how-it-works). Immutable.
/// </summary>
internal sealed record NodeEnvironment
{
    /// <summary>Null if the hosting process never reloads anything.</summary>
    public ReloadableSettings? Settings { get; init; }

    public OpenGroups OpenGroups { get; init; } = GroupHostFactory.OpenAsync;

    /// <inheritdoc cref="ChannelSettings.OpenChannel"/>
    public OpenChannel? OpenChannel { get; init; }

    public BuildGrpcServer BuildGrpcServer { get; init; } = GrpcServerBuilder.Build;

    /// <summary>
    /// Whether to start the HTTP port and the metrics exporter. They need real sockets and the real clock, so they cannot be simulated.
    /// </summary>
    public bool ServesHttp { get; init; } = true;

    /// <summary>Whether to add everything in <c>Regatta.Server.Features</c>. The simulator shows that the core works without it.</summary>
    public bool HasFeatures { get; init; } = true;

    /// <summary>Creates the HTTP handlers for the health checks and webhooks of staged releases.</summary>
    public Func<HttpsProxy?, OutboundHostFilter, HttpMessageHandler> NewHttpHandler { get; init; } = HttpHandlers.Create;

    public ISchemaEvaluator SchemaEvaluator { get; init; } = ChildProcessSchemaEvaluator.ForThisMachine();
}
