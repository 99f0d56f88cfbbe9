using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Connections;
using Microsoft.AspNetCore.Hosting;
using Microsoft.AspNetCore.Hosting.Server;
using Microsoft.AspNetCore.Hosting.Server.Features;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.AspNetCore.Server.Kestrel.Transport.Sockets;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.DependencyInjection.Extensions;
using Microsoft.Extensions.Hosting;
using Microsoft.Extensions.Logging;
using Regatta.Server.Options;
using Regatta.Transport;

namespace Regatta.Api.Transport;

/// <summary>An HTTP server on one port. All settings come from the node's options, none from the environment or files.</summary>
/// <param name="optionName">The name of the option that sets the address, such as <c>api.address</c>, for error messages.</param>
internal sealed class WebServer(string optionName, ListenAddress address, WebApplication application) : IPortServer
{
    // What is read ahead from each socket. No budget covers it, and the default is a megabyte.
    private const int ReadAheadBytes = 64 << 10;

    public ListenAddress Address { get; private set; } = address;

    /// <param name="tls">The TLS settings, or null if the port does not use TLS.</param>
    public static WebApplicationBuilder NewBuilder(
        ListenAddress address, TlsPort? tls, HttpProtocols protocols, ClientConnections connections, ILoggerFactory loggers,
        Action<KestrelServerLimits> configureLimits)
    {
        WebApplicationBuilder builder = WebApplication.CreateEmptyBuilder(new WebApplicationOptions());
        builder.Services.RemoveAll<ILoggerFactory>();
        builder.Services.AddSingleton<ILoggerFactory>(new QuietLoggerFactory(loggers));
        builder.Services.AddSingleton<IHostLifetime>(new NoOpLifetime());
        builder.Services.AddRoutingCore();
        builder.WebHost.UseKestrelCore();
        builder.WebHost.UseKestrelHttpsConfiguration();
        builder.Services.Configure<SocketTransportOptions>(static sockets => sockets.MaxReadBufferSize = ReadAheadBytes);
        builder.Services.RemoveAll<IConnectionListenerFactory>();
        builder.Services.AddSingleton<IConnectionListenerFactory>(
            services =>
                new SocketLimitingTransport(
                    ActivatorUtilities.CreateInstance<SocketTransportFactory>(services), connections.Limiter.SocketPermits));
        builder.WebHost.ConfigureKestrel(kestrel =>
        {
            kestrel.AddServerHeader = false;
            // A plaintext port must detect the HTTP version from each connection's first bytes. With TLS, the handshake (ALPN) selects it.
            HttpVersionRouter? router = protocols == HttpProtocols.Http1AndHttp2 && tls is null ? new(kestrel) : null;
            kestrel.Listen(address.EndPoint, listen =>
            {
                listen.Protocols = router is null ? protocols : HttpProtocols.Http2;
                listen.Use(next => connection => connections.ServeAsync(connection, next));
                if (tls is null)
                    listen.Use(next => connection => GrowingPipeWriter.ServeAsync(connection, next));
                if (router is not null)
                    listen.Use(next => connection =>
                        router.ServeAsync(connection, next, kestrel.Limits.KeepAliveTimeout, connections.Time));
                if (protocols.HasFlag(HttpProtocols.Http2))
                    listen.Use(next => connection => LingeringClose.ServeAsync(connection, next, connections.Time));
                tls?.EnableTls(listen);
            });
            configureLimits(kestrel.Limits);
        });
        return builder;
    }

    public async Task StartAsync(CancellationToken cancellationToken)
    {
        try
        {
            await application.StartAsync(cancellationToken);
        }
        catch (Exception e) when (ListenFailure.IsListenError(e))
        {
            throw new IOException(ListenFailure.Describe(optionName, Address, e), e);
        }
        string boundAddress = application.Services.GetRequiredService<IServer>().Features.Get<IServerAddressesFeature>()!.Addresses.Last();
        Uri uri = new(boundAddress);
        Address = Address with { Port = uri.Port, UsesTls = uri.Scheme == Uri.UriSchemeHttps };
    }

    public Task StopAsync(CancellationToken cancellationToken) => application.StopAsync(cancellationToken);

    public ValueTask DisposeAsync() => application.DisposeAsync();
}

/// <summary>
/// Keeps the .NET host from handling process signals. The <c>regatta</c> command handles them, to stop the node in order.
/// </summary>
internal sealed class NoOpLifetime : IHostLifetime
{
    public Task WaitForStartAsync(CancellationToken cancellationToken) => Task.CompletedTask;

    public Task StopAsync(CancellationToken cancellationToken) => Task.CompletedTask;
}
