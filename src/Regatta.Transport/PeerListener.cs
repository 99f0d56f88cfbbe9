using System.Net;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Hosting.Server;
using Microsoft.AspNetCore.Http.Features;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.AspNetCore.Server.Kestrel.Transport.Sockets;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Microsoft.Extensions.Options;

namespace Regatta.Transport;

/// <summary>Accepts TCP connections from the other nodes of the site. Uses Kestrel as a plain socket server, without HTTP.</summary>
internal sealed class PeerListener : IAsyncDisposable
{
    /// <summary>Far more than the nodes of a site. An unfinished handshake is closed after its timeout.</summary>
    private const int MaxConnections = 256;

    private readonly ServiceProvider _services;
    private readonly KestrelServer _server;
    private ListenOptions? _listen;

    /// <param name="serve">Serves a connection until it ends.</param>
    public PeerListener(IPEndPoint address, ConnectionDelegate serve, ILoggerFactory loggers)
    {
        _services = new ServiceCollection().AddSingleton(loggers).BuildServiceProvider();
        KestrelServerOptions kestrel = new() { ApplicationServices = _services };
        kestrel.Limits.MaxConcurrentConnections = MaxConnections;
        kestrel.Listen(
            address,
            listen =>
            {
                _listen = listen;
                listen.Use(_ => serve);
            });
        SocketTransportFactory sockets = new(Options.Create(new SocketTransportOptions()), loggers);
        _server = new KestrelServer(Options.Create(kestrel), sockets, loggers);
    }

    /// <summary>With the port that the system chose, once started.</summary>
    public IPEndPoint Address => _listen!.IPEndPoint!;

    /// <exception cref="IOException">The node cannot listen on the address.</exception>
    public async Task StartAsync(CancellationToken cancellationToken)
    {
        try
        {
            await _server.StartAsync(new NoRequests(), cancellationToken).ConfigureAwait(false);
        }
        catch (Exception e) when (ListenFailure.Is(e))
        {
            throw new IOException(ListenFailure.Describe("raft.address", Address, e), e);
        }
    }

    /// <summary>Waits until all connections have ended. The caller must close them first.</summary>
    public async ValueTask DisposeAsync()
    {
        await _server.StopAsync(CancellationToken.None).ConfigureAwait(false);
        _server.Dispose();
        await _services.DisposeAsync().ConfigureAwait(false);
    }

    /// <summary>A stub HTTP application. Kestrel needs one to start, although this listener never serves HTTP.</summary>
    private sealed class NoRequests : IHttpApplication<object>
    {
        public object CreateContext(IFeatureCollection contextFeatures) => throw new NotSupportedException();

        public Task ProcessRequestAsync(object context) => throw new NotSupportedException();

        public void DisposeContext(object context, Exception? exception)
        {
        }
    }
}
