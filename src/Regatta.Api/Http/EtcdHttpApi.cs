using System.Text.Json.Nodes;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Health;
using Regatta.Server.Kv;
using Regatta.Server.Options;

namespace Regatta.Api.Http;

/// <summary>Serves the non-gRPC endpoints of an etcd port: the version, health checks, metrics and the JSON gateway. Thread-safe.</summary>
/// <param name="metrics">Answers /metrics.</param>
internal sealed class EtcdHttpApi(
    NodeReadiness readiness, RequireLeaderCheck leaders, Authorizer access, RequestDelegate metrics, ServerOptions options,
    TimeProvider time)
{
    private const string UnknownMethodMessage = "Method is unimplemented.";

    private static readonly EtcdGatewayProtocol Gateway = new();

    private static readonly string VersionJson = CompactJson.Serialize(new JsonObject
    {
        ["etcdserver"] = EtcdResponseMapper.ReportedEtcdVersion,
        ["etcdcluster"] = Version.Parse(EtcdResponseMapper.ReportedEtcdVersion).ToString(fieldCount: 2) + ".0",
    });

    /// <param name="addServices">Adds the gRPC services that the gateway calls.</param>
    public RequestDelegate CreateHandler(string table, PortCallPolicy port, Action<IGrpcServiceRegistry> addServices)
    {
        GrpcJsonGateway json = new(port, Gateway, access, requiresAuth: false, options.MaxRequestBytes, time);
        addServices(json);
        RequestDelegate guardedMetrics =
            CallMemoryTracker.WithTracking(port, http => ServeMetricsAsync(http, table, port), Gateway.SendErrorAsync);
        RequestDelegate guardedProbe =
            CallMemoryTracker.WithTracking(port, HttpProbes.Limit(http => ServeProbeAsync(http, table)), Gateway.SendErrorAsync);
        return http => (HttpMethods.IsPost(http.Request.Method), http.Request.Path.Value) switch
        {
            (true, { } path) when IsGrpc(http) =>
                GrpcServerBuilder.SendErrorAsync(http, UnsupportedError(path) ?? Unimplemented(UnknownMethodMessage)),
            (true, { } path) when !json.HandlesPath(path) && UnsupportedError(path) is { } refusal => Gateway.SendErrorAsync(http, refusal),
            (true, _) => ServeGatewayCallAsync(http, json),
            (_, "/version") => HttpBodies.WriteAsync(http, StatusCodes.Status200OK, HttpBodies.JsonContentType, VersionJson),
            (_, "/health" or "/livez" or "/readyz") => guardedProbe(http),
            (_, "/metrics") => guardedMetrics(http),
            _ => HttpBodies.WriteAsync(http, StatusCodes.Status404NotFound, HttpBodies.TextContentType,
                "this port has GET /version, /health, /livez, /readyz and /metrics, and etcd's API as POST /v3/...\n"),
        };
    }

    private static bool IsGrpc(HttpContext http) =>
        http.Request.ContentType?.StartsWith("application/grpc", StringComparison.Ordinal) == true;

    /// <summary>
    /// Returns an UNIMPLEMENTED error for an unsupported method of etcd's Auth or Cluster service. The message names the <c>regatta</c>
    /// command to use instead. Returns null for other services.
    /// </summary>
    private static RpcException? UnsupportedError(string path) => path.Split('/') switch
    {
        [_, "etcdserverpb.Auth", _] or [_, _, "auth", ..] =>
            Unimplemented("users, roles and authentication cannot be managed through the etcd API; use `regatta access`"),
        [_, "etcdserverpb.Cluster", _] or [_, _, "cluster", ..] =>
            Unimplemented("members cannot be changed through the etcd API; use `regatta node`"),
        _ => null,
    };

    private static RpcException Unimplemented(string message) => new(new Status(StatusCode.Unimplemented, message));

    private static Task ServeGatewayCallAsync(HttpContext http, GrpcJsonGateway json)
    {
        // Allow a larger body, because JSON encodes bytes in base64.
        if (http.Features.Get<IHttpMaxRequestBodySizeFeature>() is { } body)
            body.MaxRequestBodySize *= 2;
        return json.ServeAsync(http);
    }

    private static Task SendHealthAsync(HttpContext http, string? problem) => HttpBodies.WriteAsync(
        http, StatusOf(problem), HttpBodies.JsonContentType,
        CompactJson.Serialize(new JsonObject { ["health"] = problem is null ? "true" : "false", ["reason"] = problem ?? "" }));

    private static Task SendProbeResultAsync(HttpContext http, string? problem) =>
        HttpBodies.WriteAsync(http, StatusOf(problem), HttpBodies.TextContentType, (problem ?? "ok") + "\n");

    private static int StatusOf(string? problem) => problem is null ? StatusCodes.Status200OK : StatusCodes.Status503ServiceUnavailable;

    private Task ServeProbeAsync(HttpContext http, string table) => http.Request.Path.Value switch
    {
        "/health" => SendHealthAsync(http, GetHealthError(table, needsLeader: http.Request.Query["serializable"] != "true")),
        "/livez" => SendProbeResultAsync(http, GetHealthError(table, needsLeader: false)),
        _ => SendProbeResultAsync(http, GetHealthError(table, needsLeader: true)),
    };

    /// <param name="needsLeader">False for a liveness check, which fails only while the node is shutting down.</param>
    /// <returns>The reason why the health check fails, or null if it passes.</returns>
    private string? GetHealthError(string table, bool needsLeader)
    {
        if (readiness.IsStopping)
            return ServerError.Stopping.Message;
        if (!needsLeader)
            return null;
        if (!leaders.HasLeader(ByteString.CopyFromUtf8(table)))
            return "RAFT NO LEADER";
        if (readiness.IsReady(table) == true)
            return null;
        return "the table is not ready; /readyz at rest.address says why";
    }

    /// <summary>
    /// Serves /metrics only to callers with read access, because the metrics reveal the names of all tables and ordinary clients can reach
    /// this port.
    /// </summary>
    private Task ServeMetricsAsync(HttpContext http, string table, PortCallPolicy port)
    {
        IncomingGrpcCall call = new(port, new JsonCallContext(http, "/metrics", time.GetUtcNow()));
        if (access.CheckAndAudit(call, [RequiredAccess.OnAnyKey(AccessRights.Read, table)]) is { } refusal)
            return Gateway.SendErrorAsync(http, refusal.ToRpcException());
        return metrics(http);
    }
}
