using Grpc.Core;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Server;
using Regatta.Server.Access;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// Serves keys as plain HTTP resources under <c>/v1/</c> (docs/design/interfaces.md#http). Dispatches each request to its
/// <see cref="KvHttpRoute"/>, with the same checks and error handling as a gRPC call. Thread-safe.
/// </summary>
/// <param name="requiresAuth">True if anonymous calls must be refused; see <see cref="GrpcJsonGateway"/>.</param>
internal sealed class KvHttpApi(
    PortCallPolicy port, bool requiresAuth, HostHeaderAllowlist hosts, KvHttpHandlers handlers, Authorizer access, TimeProvider time)
{
    private readonly PortCallPolicy _callPolicy = port with
    {
        AdmissionCheck = call =>
        {
            port.AdmissionCheck?.Invoke(call);
            if (requiresAuth && HttpAuthenticationCheck.CheckAuthenticated(access.GetCaller(call)) is { } error)
                throw error.ToException();
        },
    };

    /// <summary>Registers the paths under /v1/, and /openapi.json, with the web application.</summary>
    /// <param name="getHandler">Returns the <see cref="CreateHandler"/>, or null while the node is starting.</param>
    public static void MapRoutes(WebApplication application, Func<RequestDelegate?> getHandler)
    {
        // Use middleware rather than an endpoint: routing sees the path with ".." already resolved, but ".." can be part of a key.
        application.Use(next => http => RawUrlParts.GetRawUrl(http).StartsWith("/v1/", StringComparison.Ordinal)
            ? getHandler()?.Invoke(http) ?? HttpProblemMapper.SendAsync(http, RestServer.NodeStartingError.ToRpcException())
            : next(http));
        application.MapGet("/openapi.json", (RequestDelegate)OpenApiDocument.SendAsync);
    }

    public RequestDelegate CreateHandler() => CallMemoryTracker.WithTracking(port, ServeAsync, HttpProblemMapper.SendAsync);

    private Task ServeAsync(HttpContext http)
    {
        // Stored values are served from the same origin as the web console, so forbid browsers to execute them or to embed them in another
        // website.
        IHeaderDictionary headers = http.Response.Headers;
        headers.XContentTypeOptions = "nosniff";
        headers.ContentSecurityPolicy = "default-src 'none'; frame-ancestors 'none'; sandbox";
        headers["Cross-Origin-Resource-Policy"] = "same-origin";
        headers.CacheControl = "private, no-cache";
        headers.Vary = HttpParameter.Prefer.Name;
        if (hosts.Validate(http) is { } hostError)
            return HttpProblemMapper.SendAsync(http, hostError.ToRpcException());

        RawUrlParts target = RawUrlParts.Of(http);
        KvHttpRoute[] pathRoutes = [.. KvHttpRoutes.All.Where(route => route.Path == target.RouteTemplate)];
        if (pathRoutes.FirstOrDefault(route => route.Verbs.Contains(http.Request.Method)) is { } match)
            return RunAsync(match, target, http);
        if (pathRoutes.Length == 0)
        {
            string paths = string.Join(", ", KvHttpRoutes.All.Select(static route => route.Path).Distinct());
            return HttpProblemMapper.SendAsync(http, ServerError.NotFound($"unknown path; use one of {paths}").ToRpcException());
        }

        // Reject unsupported HTTP methods, including POST and OPTIONS. This also blocks cross-site writes, because an HTML form would need
        // POST, and a script would need an OPTIONS preflight.
        headers.Allow = string.Join(", ", pathRoutes.SelectMany(static route => route.Verbs));
        return KvHttpReply.Of(Problem.Of(
                StatusCodes.Status405MethodNotAllowed, "method_not_allowed", ErrorKind.UnknownMethod, "this path does not support that "
                    + $"HTTP method; use one of {headers.Allow}"))
            .SendAsync(http, []);
    }

    private async Task RunAsync(KvHttpRoute route, RawUrlParts target, HttpContext http)
    {
        JsonCallContext call = new(http, route.FullName, time.GetUtcNow());
        RpcMethodMiddleware guarded = _callPolicy.CreateMiddleware(route);
        try
        {
            if (route.StreamHandler is { } stream)
            {
                await guarded.RunAsync(() => stream(handlers, new KvHttpRequest(route, target, call)), call);
                return;
            }

            KvHttpReply reply = await guarded.RunAsync<KvHttpRoute, KvHttpReply>(
                (_, _) => route.Handler!(handlers, new KvHttpRequest(route, target, call)), route, call);
            await reply.SendAsync(http, call.ResponseTrailers);
        }
        catch (RpcException e)
        {
            await (http.Response.HasStarted
                ? SseWatchStream.SendErrorEventAsync(http, HttpProblemMapper.Of(e))
                : KvHttpReply.Of(HttpProblemMapper.Of(e, target)).SendAsync(http, call.ResponseTrailers.Concat(e.Trailers)));
        }
    }
}
