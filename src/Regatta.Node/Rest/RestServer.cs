using System.Text;
using Grpc.Core;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Server.Kestrel.Core;
using Microsoft.Extensions.Logging;

namespace Regatta.Node;

/// <summary>The port for operators and their tools, by HTTP/1.1: health and metrics as plain text, the console, and the API as JSON.</summary>
internal static class RestServer
{
    private static readonly Rejection Starting = new(StatusCode.Unavailable, "the node is starting; /readyz says what it waits for");

    /// <param name="tls">Null: none.</param>
    /// <param name="stalest">
    /// Staleness of a follower site's tables, to be added to /readyz. The node stays ready, because reads are served however stale they
    /// are.
    /// </param>
    /// <param name="metrics">Writes all metrics; null while the node has none.</param>
    /// <param name="json">Null while the node is starting.</param>
    public static WebServer Build(
        NodeOptions options, TlsPort? tls, Readiness readiness, Func<string> stalest, Func<Action<StringBuilder>?> metrics, Func<JsonApi?> json, ClientConnections connections, ILoggerFactory loggers)
    {
        WebApplicationBuilder builder = WebServer.NewBuilder(options.RestAddress, tls, HttpProtocols.Http1, connections, loggers, limits =>
        {
            limits.RequestHeadersTimeout = options.RestReadTimeout;
            // Bytes are in base64 there.
            limits.MaxRequestBodySize = options.MaxRequestBytes * 2;
        });
        WebApplication application = builder.Build();
        application.MapGet("/healthz", (RequestDelegate)(context => Answer(context, StatusCodes.Status200OK, "ok\n")));
        application.MapGet("/readyz", (RequestDelegate)(context => Ready(context, readiness, stalest())));
        application.MapGet("/metrics", (RequestDelegate)(context => Metrics(context, metrics())));
        application.MapPost("/{service}/{method}", (RequestDelegate)(context => json()?.ServeAsync(context) ?? JsonReplies.RefuseAsync(context, Starting.ToException())));
        ConsoleFiles.Map(application);
        return new WebServer("rest.address", options.RestAddress, application);
    }

    private static Task Ready(HttpContext context, Readiness readiness, string stalest)
    {
        IReadOnlyList<string> reasons = readiness.Reasons(withDisk: context.Request.Query["exclude"] != "disk");
        return reasons.Count == 0
            ? Answer(context, StatusCodes.Status200OK, Lines(["ready", .. readiness.Warnings()]) + stalest)
            : Answer(context, StatusCodes.Status503ServiceUnavailable, Lines(reasons));
    }

    private static string Lines(IEnumerable<string> lines) => string.Concat(lines.Select(static line => line + "\n"));

    private static Task Metrics(HttpContext context, Action<StringBuilder>? write)
    {
        StringBuilder text = new();
        write?.Invoke(text);
        return Answer(context, StatusCodes.Status200OK, text.ToString(), PrometheusText.ContentType);
    }

    private static Task Answer(HttpContext context, int status, string text, string contentType = "text/plain; charset=utf-8")
    {
        byte[] body = Encoding.UTF8.GetBytes(text);
        context.Response.StatusCode = status;
        context.Response.ContentType = contentType;
        context.Response.ContentLength = body.Length;
        return context.Response.Body.WriteAsync(body, context.RequestAborted).AsTask();
    }
}
