using Microsoft.Extensions.Logging;
using Regatta.Api.Transport;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Options;

namespace Regatta.Node.Composition;

/// <summary>
/// Creates the TLS setup and the connection limits of each listening port, dividing the node's memory and file descriptors among them. Also
/// starts and closes the ports' servers.
/// </summary>
internal sealed partial class PortFactory(NodeOptions options, NodeEnvironment environment, TimeProvider time, ILoggerFactory loggers)
{
    /// <summary>How long a port may take to close once its calls have ended or were aborted.</summary>
    public static readonly TimeSpan CloseTimeout = TimeSpan.FromSeconds(1);

    private readonly ILogger _logger = loggers.CreateLogger<PortFactory>();
    private readonly LoadShedder _shedder = new(loggers.CreateLogger<LoadShedder>());

    // The memory budget for in-flight calls. The default is only an eighth of the GC heap limit, because a message can have three copies in
    // memory: the received bytes, the parsed object, and the bytes sent to the log or the client.
    private readonly long _callBudgetBytes =
        options.MaxCallBytes > 0
            ? options.MaxCallBytes
            : Math.Clamp(GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 8, 16L << 20, 1L << 30);

    public BuildGrpcServer BuildGrpc => environment.BuildGrpcServer;

    /// <summary>Creates the connection and memory limits that the client ports (api.address and etcd.listen) share.</summary>
    public ClientConnections CreateClientConnections() =>
        CreateConnectionLimiter(_callBudgetBytes, eighths: 5, options.ApiMaxConcurrentConnections);

    /// <summary>The replication port has its own limits, so that clients cannot starve replication.</summary>
    public ClientConnections CreateReplicationPortConnections() =>
        CreateConnectionLimiter(_callBudgetBytes / 2, eighths: 2, options.ApiMaxConcurrentConnections);

    public ClientConnections CreateHttpConnectionLimiter() => CreateConnectionLimiter(_callBudgetBytes / 4, eighths: 1, maxConnections: 0);

    public TlsPort? CreateTls(string option, PortTlsSettings? security) =>
        security is null ? null : new TlsPort(option, security, time, loggers.CreateLogger<TlsPort>());

    /// <summary>Starts a port's server. Logs a message if other machines can reach it without TLS.</summary>
    /// <exception cref="IOException">The server cannot listen on its address.</exception>
    public async Task StartAsync(IPortServer server, string option, CancellationToken cancellationToken)
    {
        await server.StartAsync(cancellationToken);
        if (server.Address is { UsesTls: false, IsLoopback: false })
            LogExposed(option, server.Address);
    }

    public async Task CloseAsync(IPortServer server)
    {
        using CancellationTokenSource limit = new(CloseTimeout, time);
        await server.StopAsync(limit.Token);
        await server.DisposeAsync();
    }

    /// <param name="eighths">The port's share, in eighths, of the file descriptors that are available for connections.</param>
    private ClientConnections CreateConnectionLimiter(long bytes, int eighths, long maxConnections)
    {
        long files = options.OpenFiles.MaxConnections * eighths / 8;
        ClientConnections port = new(
            ListenerLimits.FromResources(bytes, files, maxConnections, options.ApiMaxConcurrentStreams, options.MaxRequestBytes), time,
            loggers.CreateLogger<ClientConnections>())
        { Heap = _shedder.Heap };
        _shedder.Add(port);
        return port;
    }

    [LoggerMessage(
        LogLevel.Warning,
        "{Option} {Address} IS REACHABLE FROM OTHER MACHINES WITHOUT TLS (insecure=true): everybody on that network can read and write "
        + "all data, and tokens are sent in clear text")]
    private partial void LogExposed(string option, ListenAddress address);
}
