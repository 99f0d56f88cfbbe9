using System.Globalization;
using System.Text;
using Grpc.AspNetCore.Server;
using Grpc.AspNetCore.Server.Model;
using Grpc.Core;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Hosting;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.Extensions.DependencyInjection;
using Microsoft.Extensions.Logging;
using Regatta.Protocol.Compression;
using Regatta.Server.Options;

namespace Regatta.Api.Transport;

/// <summary>Each gRPC port has its own server, so that the ports can be stopped separately.</summary>
internal static class GrpcServerBuilder
{
    // Extra room above the request size limit, for framing and headers.
    private const long BodyOverheadBytes = 64 << 10;

    // Flow control window: enough for several large requests at a time without waiting for window updates.
    private const int ConnectionWindowBytes = 4 << 20;

    // The maximum number of bytes that have been read from the socket but not yet consumed by the HTTP parser.
    private const int SocketBufferBytes = 128 << 10;

    // HTTP/2 keep-alive pings detect clients that disappeared without closing the connection. We can then end their calls and release the
    // table snapshots that those calls were reading.
    private static readonly TimeSpan KeepAlivePingDelay = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan PingTimeout = TimeSpan.FromSeconds(20);

    /// <summary>Builds the server for one port, without starting it.</summary>
    /// <param name="optionName">The name of the configuration option that sets the address. Used in error messages.</param>
    /// <param name="tls">The TLS settings, or null if the port does not use TLS.</param>
    /// <param name="addServices">Registers the port's gRPC services.</param>
    /// <param name="http">The fallback handler for HTTP/1.1 requests and unknown gRPC methods. Null if the port serves only gRPC.</param>
    public static WebServer Build(
        string optionName,
        ListenAddress address,
        TlsPort? tls,
        PortCallPolicy port,
        Action<IGrpcServiceRegistry> addServices,
        ClientConnections connections,
        ILoggerFactory loggers,
        RequestDelegate? http = null)
    {
        HttpProtocols protocols = http is null ? HttpProtocols.Http2 : HttpProtocols.Http1AndHttp2;
        WebApplicationBuilder builder = WebServer.NewBuilder(address, tls, protocols, connections, loggers, limits =>
        {
            limits.MaxRequestBodySize = connections.Limits.MaxRequestBytes + BodyOverheadBytes;
            limits.MaxRequestBufferSize = SocketBufferBytes;
            limits.Http2.MaxStreamsPerConnection = connections.Limits.MaxStreamsPerConnection;
            limits.Http2.KeepAlivePingDelay = KeepAlivePingDelay;
            limits.Http2.KeepAlivePingTimeout = PingTimeout;
            limits.Http2.InitialConnectionWindowSize = ConnectionWindowBytes;
            limits.Http2.InitialStreamWindowSize = ListenerLimits.StreamWindowBytes;
        });
        if (port.UsesEtcdSemantics)
            builder.WebHost.ConfigureKestrel(
                static kestrel => kestrel.RequestHeaderEncodingSelector = FixedAuthorityHeaderEncoding.SelectForHeader);
        builder.Services.AddGrpc(grpc =>
        {
            grpc.MaxReceiveMessageSize = (int)connections.Limits.MaxRequestBytes;
            grpc.MaxSendMessageSize = null;
            grpc.IgnoreUnknownServices = http is not null;
            grpc.CompressionProviders = [.. MessageEncodings.All.Select(static encoding => new MemoryLimitedCompression(encoding))];
        });
        UnaryGrpcFastPath fastPath = new(port, connections);
        GrpcMethodRegistry methods = new(port, fastPath);
        addServices(methods);
        builder.Services.AddSingleton<IServiceMethodProvider<PlaceholderGrpcService>>(methods);
        builder.Services.AddSingleton<IGrpcServiceActivator<PlaceholderGrpcService>>(methods);
        WebApplication application = builder.Build();
        application.Use(fastPath.ServeAsync);
        application.UseRouting();
        application.MapGrpcService<PlaceholderGrpcService>().Add(endpoint =>
            endpoint.RequestDelegate = GrpcLibraryErrors.WithErrorDetails(
                CallMemoryTracker.WithTracking(
                    port, RequestExpansionBudget.WithAmbientBudget(endpoint.RequestDelegate!, port), SendErrorAsync), port));
        if (http is not null)
            application.MapFallback("{**path}", http);
        return new WebServer(optionName, address, application);
    }

    /// <summary>The response must not have started.</summary>
    public static Task SendErrorAsync(HttpContext context, RpcException error)
    {
        context.Response.ContentType = "application/grpc";
        context.Response.Headers.GrpcStatus = ((int)error.StatusCode).ToString(CultureInfo.InvariantCulture);
        context.Response.Headers.GrpcMessage = string.Concat(Encoding.UTF8.GetBytes(error.Status.Detail)
            .Select(static octet => (char)octet is >= ' ' and <= '~' and not '%' ? $"{(char)octet}" : $"%{octet:X2}"));
        AddMetadata(context.Response.Headers, error.Trailers);
        return Task.CompletedTask;
    }

    public static void AddMetadata(IHeaderDictionary headers, Metadata metadata)
    {
        // Use an index, because foreach would allocate an enumerator.
        for (int i = 0; i < metadata.Count; i++)
            headers.Append(metadata[i].Key, metadata[i].IsBinary ? Convert.ToBase64String(metadata[i].ValueBytes) : metadata[i].Value);
    }
}
