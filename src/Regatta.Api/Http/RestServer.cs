using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.Extensions.Logging;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Health;
using Regatta.Server.Options;

namespace Regatta.Api.Http;

/// <summary>
/// The handlers for readiness, metrics and the APIs on the node's HTTP port. They are available only after the node has started.
/// </summary>
/// <param name="DescribeStalestTables">
/// Returns text that lists the stalest tables and their staleness. At a follower site, /readyz appends it to the response.
/// </param>
/// <param name="Metrics">Handles /metrics.</param>
/// <param name="Kv">Handles the key-value API under /v1/.</param>
/// <param name="OidcTokenEndpoint">Returns the URL from which the web console requests ID tokens, or null if it is not known.</param>
internal sealed record RestHandlers(
    NodeReadiness Readiness, Func<string> DescribeStalestTables, RequestDelegate Metrics, GrpcJsonGateway Json, RequestDelegate Kv,
    Authorizer Access, Func<string?> OidcTokenEndpoint)
{
    public ServerError? CheckListingAccess(HttpContext http) => Access.CheckListing(
        IncomingGrpcCall.BearerTokenOf(http.Request.Headers),
        http.Features.Get<ClientConnection>()!.GetCertificateCaller(http.Connection.ClientCertificate));
}

internal static class RestServer
{
    public static readonly ServerError NodeStartingError = new(
        ErrorKind.Unavailable,
        "the node is starting; try again shortly, or GET /readyz to see what the node is waiting for");

    /// <summary>Builds the server, which can answer health checks even while the node is starting.</summary>
    /// <param name="tls">Null if the port does not use TLS.</param>
    /// <param name="handlers">Returns the request handlers, or null while the node is starting.</param>
    /// <param name="startupStatus">Returns the reason that /readyz reports while the node is starting.</param>
    public static WebServer Build(
        ListenAddress address, TlsPort? tls, HostHeaderAllowlist hosts, TimeSpan readTimeout, Func<RestHandlers?> handlers,
        Func<string> startupStatus, Action<WebApplication> mapExtraRoutes, ClientConnections connections, ILoggerFactory loggers)
    {
        WebApplication application = WebServer.NewBuilder(address, tls, HttpProtocols.Http1, connections, loggers, limits =>
        {
            limits.RequestHeadersTimeout = readTimeout;
            // Allow a larger body, because JSON encodes bytes in base64.
            limits.MaxRequestBodySize = connections.Limits.MaxRequestBytes * 2;
        }).Build();
        application.MapGet("/healthz", HttpProbes.Limit(context => SendTextAsync(context, StatusCodes.Status200OK, "ok\n")));
        application.MapGet("/readyz", HttpProbes.Limit(context => handlers() is { } node
            ? ServeReadyAsync(context, node)
            : SendTextAsync(context, StatusCodes.Status503ServiceUnavailable, JoinLines([startupStatus()]))));
        application.MapGet("/metrics", (RequestDelegate)(context => handlers() is { } node
            ? ServeMetricsAsync(context, node)
            : SendTextAsync(context, StatusCodes.Status200OK, "")));
        application.MapPost("/{service}/{method}", (RequestDelegate)(context =>
        {
            if (hosts.Validate(context) is { } refusal)
                return ConnectRpcProtocol.Instance.SendErrorAsync(context, refusal.ToRpcException());
            return handlers()?.Json.ServeAsync(context)
                ?? ConnectRpcProtocol.Instance.SendErrorAsync(context, NodeStartingError.ToRpcException());
        }));
        mapExtraRoutes(application);
        return new WebServer("rest.address", address, application);
    }

    private static Task ServeReadyAsync(HttpContext context, RestHandlers node)
    {
        bool includeDisk = context.Request.Query["exclude"] != "disk";
        IReadOnlyList<NodeProblem> reasons = node.Readiness.GetNotReadyReasons(includeDisk);
        bool isUnauthenticated = node.CheckListingAccess(context) is not null;
        if (reasons.Count == 0)
        {
            if (isUnauthenticated)
                return SendTextAsync(context, StatusCodes.Status200OK, "ready\n");
            string lines = JoinLines(["ready", .. node.Readiness.GetWarnings().ToMessages()]);
            return SendTextAsync(context, StatusCodes.Status200OK, lines + node.DescribeStalestTables());
        }

        return SendTextAsync(
            context, StatusCodes.Status503ServiceUnavailable,
            JoinLines(isUnauthenticated ? ["not ready; send a token or a client certificate to see why"] : reasons.ToMessages()));
    }

    private static Task ServeMetricsAsync(HttpContext context, RestHandlers node)
    {
        if (node.CheckListingAccess(context) is not { } error)
            return node.Metrics(context);
        context.Response.Headers.WWWAuthenticate = "Bearer";
        return SendTextAsync(context, StatusCodes.Status401Unauthorized, JoinLines([error.Message]));
    }

    private static string JoinLines(IEnumerable<string> lines) => string.Concat(lines.Select(static line => line + "\n"));

    private static Task SendTextAsync(HttpContext context, int status, string text) =>
        HttpBodies.WriteAsync(context, status, HttpBodies.TextContentType, text);
}
