using Microsoft.Extensions.Logging;
using Regatta.Api.Transport;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server.Options;

namespace Regatta.Node.Composition;

/// <summary>
/// Creates the TLS setup and the connection limits of each listening port. Also starts and closes the ports' servers.
/// </summary>
internal sealed partial class PortFactory
{
    /// <summary>How long a port may take to close once its calls have ended or were aborted.</summary>
    public static readonly TimeSpan CloseTimeout = TimeSpan.FromSeconds(1);

    private readonly TimeProvider _time;
    private readonly ILoggerFactory _loggers;
    private readonly ILogger _logger;

    public PortFactory(NodeOptions options, NodeEnvironment environment, TimeProvider time, ILoggerFactory loggers)
    {
        (_time, _loggers, _logger) = (time, loggers, loggers.CreateLogger<PortFactory>());
        BuildGrpc = environment.BuildGrpcServer;
        PortBudgets budgets = new(options);
        LoadShedder shedder = new(loggers.CreateLogger<LoadShedder>());
        ILogger<ClientConnections> logger = loggers.CreateLogger<ClientConnections>();
        ClientConnections = new(budgets.Clients, time, logger) { Heap = shedder.Heap };
        HttpConnections = new(budgets.Http, time, logger) { Heap = shedder.Heap, Limiter = ClientConnections.Limiter };
        ReplicationConnections = new(budgets.Replication, time, logger) { Heap = shedder.Heap };
        shedder.Add(ClientConnections);
        shedder.Add(HttpConnections);
        shedder.Add(ReplicationConnections);
    }

    public BuildGrpcServer BuildGrpc { get; }

    /// <summary>The connections of api.address and etcd.listen.</summary>
    public ClientConnections ClientConnections { get; }

    public ClientConnections HttpConnections { get; }

    public ClientConnections ReplicationConnections { get; }

    public IEnumerable<string> DescribeReachedLimits()
    {
        if (ClientConnections.Limiter is { IsAtLimit: true } clients)
            yield return $"clients have reached the limit of {clients.MaxConnections} connections";
        if (ReplicationConnections.Limiter is { IsAtLimit: true } sites)
            yield return $"other sites have reached the limit of {sites.MaxConnections} connections";
        if (ClientConnections.WasShortOfMemory || HttpConnections.WasShortOfMemory || ReplicationConnections.WasShortOfMemory)
            yield return "calls have used up their memory, limits.max-call-bytes";
    }

    /// <summary>Returns the clients, and the other sites, with the most connections.</summary>
    public IEnumerable<(string Client, int Count)> GetLargestClients(int count) =>
        ClientConnections.Limiter.GetLargestClients(count).Concat(ReplicationConnections.Limiter.GetLargestClients(count));

    public TlsPort? CreateTls(string option, PortTlsSettings? security) =>
        security is null ? null : new TlsPort(option, security, _time, _loggers.CreateLogger<TlsPort>());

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
        using CancellationTokenSource limit = new(CloseTimeout, _time);
        await server.StopAsync(limit.Token);
        await server.DisposeAsync();
    }

    [LoggerMessage(
        LogLevel.Warning,
        "{Option} {Address} IS REACHABLE FROM OTHER MACHINES WITHOUT TLS (insecure=true): everybody on that network can read and write "
        + "all data, and tokens are sent in clear text")]
    private partial void LogExposed(string option, ListenAddress address);
}
