using Microsoft.AspNetCore.Http;
using Microsoft.Extensions.Logging;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Options;
using Regatta.Server.Replication.Feed;

namespace Regatta.Node.Composition;

/// <summary>Starts the servers behind a node's gRPC ports, and drains them together at shutdown.</summary>
internal sealed class GrpcServers(PortFactory factory, LocalReads reads, ReplicationSource feeds, TimeProvider time, ILoggerFactory loggers)
{
    // How long running calls get to finish at shutdown. Chosen so that the shutdown, including closing the ports, takes under ten seconds.
    private static readonly TimeSpan DrainTimeout = TimeSpan.FromSeconds(6);

    private readonly List<IPortServer> _servers = [];

    public async Task<ListenAddress> StartAsync(
        string option, ListenAddress address, PortTlsSettings? security, PortCallPolicy port, Action<IGrpcServiceRegistry> addServices,
        ClientConnections connections, RequestDelegate? http, CancellationToken cancellationToken)
    {
        IPortServer server =
            factory.BuildGrpc(option, address, factory.CreateTls(option, security), port, addServices, connections, loggers, http);
        _servers.Add(server);
        await factory.StartAsync(server, option, cancellationToken);
        return server.Address;
    }

    /// <summary>Stops accepting calls, and waits for running calls to finish. If the token is cancelled, they are aborted.</summary>
    public async Task StopAsync(CancellationToken cancellationToken)
    {
        try
        {
            using TimeLimit drainLimit = new(DrainTimeout, time, cancellationToken);
            await Task.WhenAll(_servers.Select(server => server.StopAsync(drainLimit.Token)));
            // Wait for streaming range reads and snapshot transfers to end, even if they were aborted. Until then they keep table files
            // open.
            using CancellationTokenSource closeLimit = new(PortFactory.CloseTimeout, time);
            await Task.WhenAll(
                reads.RangeStreamLimiter.WaitForIdleAsync(closeLimit.Token), feeds.SnapshotViewLimiter.WaitForIdleAsync(closeLimit.Token));
        }
        finally
        {
            await Task.WhenAll(_servers.Select(factory.CloseAsync));
        }
    }
}
