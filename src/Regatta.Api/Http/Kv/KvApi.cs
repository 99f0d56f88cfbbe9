using Grpc.Core;
using Microsoft.AspNetCore.Builder;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Server;
using Regatta.Server.Access;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// Serves keys as plain HTTP resources under <c>/v1/</c> (design decision 0046). Dispatches each request to its <see cref="Route"/>, with
/// the same checks and error handling as a gRPC call. Thread-safe.
/// </summary>
/// <param name="needsName">True if anonymous calls must be refused; see <see cref="JsonApi"/>.</param>
internal sealed class KvApi(Port port, bool needsName, AllowedHosts hosts, KvHandlers handlers, Authorizer access, TimeProvider time)
{
    private readonly Port _port = port with
    {
        Admit = call =>
        {
            port.Admit?.Invoke(call);
            if (needsName && HttpAdmission.Objection(access.CallerOf(call)) is { } objection)
                throw objection.ToException();
        },
    };

    /// <summary>Registers the paths under /v1/, and /openapi.json, with the web application.</summary>
    /// <param name="started">Returns the <see cref="Handler"/>, or null while the node is starting.</param>
    public static void Map(WebApplication application, Func<RequestDelegate?> started)
    {
        // Use middleware rather than an endpoint: routing sees the path with ".." already resolved, but ".." can be part of a key.
        application.Use(next => http => Target.Raw(http).StartsWith("/v1/", StringComparison.Ordinal)
            ? started()?.Invoke(http) ?? Problems.SendAsync(http, RestServer.Starting.ToRpcException())
            : next(http));
        application.MapGet("/openapi.json", (RequestDelegate)OpenApiDocument.SendAsync);
    }

    public RequestDelegate Handler() => CallMemory.Counting(port, ServeAsync, Problems.SendAsync);

    private Task ServeAsync(HttpContext http)
    {
        // Stored values are served from the same origin as the web console, so forbid browsers to execute them or to embed them in another
        // website.
        IHeaderDictionary headers = http.Response.Headers;
        headers.XContentTypeOptions = "nosniff";
        headers.ContentSecurityPolicy = "default-src 'none'; frame-ancestors 'none'; sandbox";
        headers["Cross-Origin-Resource-Policy"] = "same-origin";
        headers.CacheControl = "private, no-cache";
        headers.Vary = Parameter.Prefer.Name;
        if (hosts.Refusal(http) is { } rebound)
            return Problems.SendAsync(http, rebound.ToRpcException());

        Target target = Target.Of(http);
        Route[] atPath = [.. Routes.All.Where(route => route.Path == target.Template)];
        if (atPath.FirstOrDefault(route => route.Verbs.Contains(http.Request.Method)) is { } found)
            return RunAsync(found, target, http);
        if (atPath.Length == 0)
        {
            string paths = string.Join(", ", Routes.All.Select(static route => route.Path).Distinct());
            return Problems.SendAsync(http, ServerError.NotFound($"unknown path; use one of {paths}").ToRpcException());
        }

        // Reject unsupported HTTP methods, including POST and OPTIONS. This also blocks cross-site writes, because an HTML form would need
        // POST, and a script would need an OPTIONS preflight.
        headers.Allow = string.Join(", ", atPath.SelectMany(static route => route.Verbs));
        return Reply.Of(Problem.Of(
                StatusCodes.Status405MethodNotAllowed, "method_not_allowed", ErrorKind.UnknownMethod, "this path does not support that "
                    + $"HTTP method; use one of {headers.Allow}"))
            .SendAsync(http, []);
    }

    private async Task RunAsync(Route route, Target target, HttpContext http)
    {
        JsonCall call = new(http, route.FullName, time.GetUtcNow());
        GuardedMethod guarded = _port.Method(route);
        try
        {
            if (route.Stream is { } stream)
            {
                await guarded.RunAsync(() => stream(handlers, new KvRequest(route, target, call)), call);
                return;
            }

            Reply reply = await guarded.RunAsync<Route, Reply>(
                (_, _) => route.Answer!(handlers, new KvRequest(route, target, call)), route, call);
            await reply.SendAsync(http, call.ResponseTrailers);
        }
        catch (RpcException e)
        {
            await (http.Response.HasStarted
                ? EventStream.FailAsync(http, Problems.Of(e))
                : Reply.Of(Problems.Of(e, target)).SendAsync(http, call.ResponseTrailers.Concat(e.Trailers)));
        }
    }
}
