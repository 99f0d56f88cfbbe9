using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.Extensions.Logging;
using Regatta.Api.Messages;
using Regatta.Protocol.Channels;
using Regatta.Server;
using Regatta.Server.Options;

namespace Regatta.Api.Transport;

/// <summary>Stands in for a gRPC port while the node waits for an operator. It refuses every call with the reason.</summary>
internal static class StartingServer
{
    /// <param name="tls">Null if the port does not use TLS.</param>
    public static WebServer Build(
        string optionName, ListenAddress address, TlsPort? tls, Func<string> getReason, ClientConnections connections,
        ILoggerFactory loggers)
    {
        WebApplication application = WebServer.NewBuilder(address, tls, HttpProtocols.Http2, connections, loggers, static _ => { }).Build();
        application.Run(http =>
        {
            GrpcServerBuilder.AddMetadata(http.Response.Headers, WriteOutcomes.Trailers(WriteOutcome.NotApplied));
            return GrpcServerBuilder.SendErrorAsync(http, ServerError.Unavailable(getReason()).ToRpcException());
        });
        return new WebServer(optionName, address, application);
    }
}
