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

/// <summary>
/// Builds the HTTP/2 server of one gRPC port, for clients or for other sites. Each port has its own server, so that they can be stopped
/// separately.
/// </summary>
internal static class GrpcServer
{
    // Extra room above the request size limit, for framing and headers.
    private const long BodyOverhead = 64 << 10;

    // Flow control window: enough for several large requests at a time without waiting for window updates.
    private const int ConnectionWindowBytes = 4 << 20;

    // The maximum number of bytes that have been read from the socket but not yet consumed by the HTTP parser.
    private const int SocketBufferBytes = 128 << 10;

    // HTTP/2 keep-alive pings detect clients that disappeared without closing the connection. We can then end their calls and release the
    // table snapshots that those calls were reading.
    private static readonly TimeSpan PingAfterSilence = TimeSpan.FromMinutes(1);
    private static readonly TimeSpan PingTimeout = TimeSpan.FromSeconds(20);

    /// <summary>Builds the server for one port, without starting it.</summary>
    /// <param name="option">The name of the configuration option that sets the address. Used in error messages.</param>
    /// <param name="tls">The TLS settings, or null if the port does not use TLS.</param>
    /// <param name="addServices">Registers the port's gRPC services.</param>
    /// <param name="http">The fallback handler for HTTP/1.1 requests and unknown gRPC methods. Null if the port serves only gRPC.</param>
    public static WebServer Build(
        string option,
        ListenAddress address,
        TlsPort? tls,
        Port port,
        Action<IServicePort> addServices,
        ClientConnections connections,
        ILoggerFactory loggers,
        RequestDelegate? http = null)
    {
        HttpProtocols protocols = http is null ? HttpProtocols.Http2 : HttpProtocols.Http1AndHttp2;
        WebApplicationBuilder builder = WebServer.NewBuilder(address, tls, protocols, connections, loggers, limits =>
        {
            limits.MaxRequestBodySize = connections.Limits.RequestBytes + BodyOverhead;
            limits.MaxRequestBufferSize = SocketBufferBytes;
            limits.Http2.MaxStreamsPerConnection = connections.Limits.Streams;
            limits.Http2.KeepAlivePingDelay = PingAfterSilence;
            limits.Http2.KeepAlivePingTimeout = PingTimeout;
            limits.Http2.InitialConnectionWindowSize = ConnectionWindowBytes;
            limits.Http2.InitialStreamWindowSize = ConnectionLimits.StreamWindowBytes;
        });
        if (port.HasEtcdRules)
            builder.WebHost.ConfigureKestrel(static kestrel => kestrel.RequestHeaderEncodingSelector = AnyAuthority.Select);
        builder.Services.AddGrpc(grpc =>
        {
            grpc.MaxReceiveMessageSize = (int)connections.Limits.RequestBytes;
            grpc.MaxSendMessageSize = null;
            grpc.IgnoreUnknownServices = http is not null;
            grpc.CompressionProviders = [.. MessageEncodings.All.Select(static encoding => new MeteredEncoding(encoding))];
        });
        ShortPath shortPath = new(port, connections);
        EndpointMethods methods = new(port, shortPath);
        addServices(methods);
        builder.Services.AddSingleton<IServiceMethodProvider<GrpcEndpoint>>(methods);
        builder.Services.AddSingleton<IGrpcServiceActivator<GrpcEndpoint>>(methods);
        WebApplication application = builder.Build();
        application.Use(shortPath.ServeAsync);
        application.UseRouting();
        application.MapGrpcService<GrpcEndpoint>().Add(endpoint =>
            endpoint.RequestDelegate = LibraryErrors.Explaining(
                CallMemory.Counting(port, RequestBudget.Providing(endpoint.RequestDelegate!, port), RefuseAsync), port));
        if (http is not null)
            application.MapFallback("{**path}", http);
        return new WebServer(option, address, application);
    }

    /// <summary>Fails a gRPC call with the given status. The response must not have started.</summary>
    public static Task RefuseAsync(HttpContext context, RpcException why)
    {
        context.Response.ContentType = "application/grpc";
        context.Response.Headers.GrpcStatus = ((int)why.StatusCode).ToString(CultureInfo.InvariantCulture);
        context.Response.Headers.GrpcMessage = string.Concat(Encoding.UTF8.GetBytes(why.Status.Detail)
            .Select(static one => (char)one is >= ' ' and <= '~' and not '%' ? $"{(char)one}" : $"%{one:X2}"));
        AddMetadata(context.Response.Headers, why.Trailers);
        return Task.CompletedTask;
    }

    public static void AddMetadata(IHeaderDictionary headers, Metadata metadata)
    {
        // Use an index, because foreach would allocate an enumerator.
        for (int i = 0; i < metadata.Count; i++)
            headers.Append(metadata[i].Key, metadata[i].IsBinary ? Convert.ToBase64String(metadata[i].ValueBytes) : metadata[i].Value);
    }
}
