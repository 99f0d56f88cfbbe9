using System.Text.Json.Nodes;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Kv;
using Regatta.Server.Options;
using Regatta.Server.Sites.Reports;

namespace Regatta.Api.Http;

/// <summary>Serves the non-gRPC endpoints of an etcd port: the version, health checks, metrics and the JSON gateway. Thread-safe.</summary>
/// <param name="metrics">Answers /metrics.</param>
internal sealed class EtcdHttpApi(
    Readiness readiness, LeaderPresence leaders, Authorizer access, RequestDelegate metrics, ServerOptions options, TimeProvider time)
{
    private const string UnknownMethod = "Method is unimplemented.";

    private static readonly EtcdGatewayProtocol Gateway = new();

    private static readonly string Versions = CompactJson.Of(new JsonObject
    {
        ["etcdserver"] = EtcdReplies.Version,
        ["etcdcluster"] = Version.Parse(EtcdReplies.Version).ToString(fieldCount: 2) + ".0",
    });

    /// <summary>Creates the HTTP handler for the etcd port of one table.</summary>
    /// <param name="addServices">Adds the gRPC services that the gateway calls.</param>
    public RequestDelegate For(string table, Port port, Action<IServicePort> addServices)
    {
        JsonApi json = new(port, Gateway, access, needsName: false, options.MaxRequestBytes, time);
        addServices(json);
        RequestDelegate guardedMetrics = CallMemory.Counting(port, http => MetricsAsync(http, table, port), Gateway.RefuseAsync);
        return http => (HttpMethods.IsPost(http.Request.Method), http.Request.Path.Value) switch
        {
            (true, { } path) when IsGrpc(http) => GrpcServer.RefuseAsync(http, Unsupported(path) ?? Unimplemented(UnknownMethod)),
            (true, { } path) when !json.Serves(path) && Unsupported(path) is { } refusal => Gateway.RefuseAsync(http, refusal),
            (true, _) => CallAsync(http, json),
            (_, "/version") => HttpBodies.WriteAsync(http, StatusCodes.Status200OK, HttpBodies.Json, Versions),
            (_, "/health") => HealthAsync(http, Problem(table, needsLeader: http.Request.Query["serializable"] != "true")),
            (_, "/livez") => CheckAsync(http, Problem(table, needsLeader: false)),
            (_, "/readyz") => CheckAsync(http, Problem(table, needsLeader: true)),
            (_, "/metrics") => guardedMetrics(http),
            _ => HttpBodies.WriteAsync(http, StatusCodes.Status404NotFound, HttpBodies.Text,
                "this port has GET /version, /health, /livez, /readyz and /metrics, and etcd's API as POST /v3/...\n"),
        };
    }

    private static bool IsGrpc(HttpContext http) =>
        http.Request.ContentType?.StartsWith("application/grpc", StringComparison.Ordinal) == true;

    /// <summary>
    /// Returns an UNIMPLEMENTED error for an unsupported method of etcd's Auth or Cluster service. The message names the <c>regatta</c>
    /// command to use instead. Returns null for other services.
    /// </summary>
    private static RpcException? Unsupported(string path) => path.Split('/') switch
    {
        [_, "etcdserverpb.Auth", _] or [_, _, "auth", ..] =>
            Unimplemented("users, roles and authentication cannot be managed through the etcd API; use `regatta access`"),
        [_, "etcdserverpb.Cluster", _] or [_, _, "cluster", ..] =>
            Unimplemented("members cannot be changed through the etcd API; use `regatta node`"),
        _ => null,
    };

    private static RpcException Unimplemented(string message) => new(new Status(StatusCode.Unimplemented, message));

    private static Task CallAsync(HttpContext http, JsonApi json)
    {
        // Allow a larger body, because JSON encodes bytes in base64.
        if (http.Features.Get<IHttpMaxRequestBodySizeFeature>() is { } body)
            body.MaxRequestBodySize *= 2;
        return json.ServeAsync(http);
    }

    private static Task HealthAsync(HttpContext http, string? problem) => HttpBodies.WriteAsync(
        http, StatusOf(problem), HttpBodies.Json,
        CompactJson.Of(new JsonObject { ["health"] = problem is null ? "true" : "false", ["reason"] = problem ?? "" }));

    private static Task CheckAsync(HttpContext http, string? problem) =>
        HttpBodies.WriteAsync(http, StatusOf(problem), HttpBodies.Text, (problem ?? "ok") + "\n");

    private static int StatusOf(string? problem) => problem is null ? StatusCodes.Status200OK : StatusCodes.Status503ServiceUnavailable;

    /// <param name="needsLeader">False for a liveness check, which fails only while the node is shutting down.</param>
    /// <returns>The reason why the health check fails, or null if it passes.</returns>
    private string? Problem(string table, bool needsLeader) => readiness.IsStopping ? ServerError.Stopping.Message
        : !needsLeader ? null
        : !leaders.HasLeader(ByteString.CopyFromUtf8(table)) ? "RAFT NO LEADER"
        : readiness.IsReady(table) != true ? "the table is not ready; /readyz at rest.address says why"
        : null;

    /// <summary>
    /// Serves /metrics only to callers with read access, because the metrics reveal the names of all tables and ordinary clients can reach
    /// this port.
    /// </summary>
    private Task MetricsAsync(HttpContext http, string table, Port port)
    {
        GrpcCall call = new(port, new JsonCall(http, "/metrics", time.GetUtcNow()));
        return access.Refusal(call, [RequiredAccess.Any(AccessRights.Read, table)]) is { } refusal
            ? Gateway.RefuseAsync(http, refusal.ToRpcException())
            : metrics(http);
    }
}
