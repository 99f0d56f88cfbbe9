using System.Collections.Frozen;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.WebUtilities;
using Regatta.Api.Messages;
using Regatta.Protocol;
using Regatta.Server;

namespace Regatta.Api.Http;

/// <summary>Implements the protocol of etcd's JSON gateway, such as <c>POST /v3/kv/range</c>.</summary>
/// <remarks>
/// JSON fields are named as in the .proto files. In a streaming call, the requests are concatenated in the body, and each reply is one line
/// of the form <c>{"result":...}</c>. Error replies include the fields of both etcd 3.5 and 3.6.
/// </remarks>
internal sealed class EtcdGatewayProtocol : IJsonGatewayProtocol
{
    private static readonly ServerError OriginNotAllowed =
        new(
            ErrorKind.PermissionDenied,
            "requests with an Origin header are refused, to keep web pages from calling the etcd port; send the request without Origin");

    private static readonly JsonFormatter Formatter = new(JsonFormatter.Settings.Default.WithPreserveProtoFieldNames(true));

    private static readonly FrozenDictionary<string, string[]> UrlPathsByMethod = new Dictionary<string, string[]>
    {
        ["/etcdserverpb.KV/Range"] = ["kv/range"],
        ["/etcdserverpb.KV/Put"] = ["kv/put"],
        ["/etcdserverpb.KV/DeleteRange"] = ["kv/deleterange"],
        ["/etcdserverpb.KV/Txn"] = ["kv/txn"],
        ["/etcdserverpb.KV/Compact"] = ["kv/compaction"],
        ["/etcdserverpb.Watch/Watch"] = ["watch"],
        ["/etcdserverpb.Lease/LeaseGrant"] = ["lease/grant"],
        ["/etcdserverpb.Lease/LeaseRevoke"] = ["lease/revoke", "kv/lease/revoke"],
        ["/etcdserverpb.Lease/LeaseKeepAlive"] = ["lease/keepalive"],
        ["/etcdserverpb.Lease/LeaseTimeToLive"] = ["lease/timetolive", "kv/lease/timetolive"],
        ["/etcdserverpb.Lease/LeaseLeases"] = ["lease/leases", "kv/lease/leases"],
        ["/etcdserverpb.Cluster/MemberList"] = ["cluster/member/list"],
        ["/etcdserverpb.Maintenance/Alarm"] = ["maintenance/alarm"],
        ["/etcdserverpb.Maintenance/Status"] = ["maintenance/status"],
        ["/etcdserverpb.Maintenance/Defragment"] = ["maintenance/defragment"],
        ["/etcdserverpb.Maintenance/Hash"] = ["maintenance/hash"],
        ["/etcdserverpb.Maintenance/HashKV"] = ["maintenance/hashkv"],
        ["/etcdserverpb.Maintenance/Snapshot"] = ["maintenance/snapshot"],
        ["/etcdserverpb.Maintenance/MoveLeader"] = ["maintenance/transfer-leadership"],
        ["/etcdserverpb.Auth/AuthStatus"] = ["auth/status"],
        ["/etcdserverpb.Auth/Authenticate"] = ["auth/authenticate"],
        ["/v3lockpb.Lock/Lock"] = ["lock/lock"],
        ["/v3lockpb.Lock/Unlock"] = ["lock/unlock"],
        ["/v3electionpb.Election/Campaign"] = ["election/campaign"],
        ["/v3electionpb.Election/Proclaim"] = ["election/proclaim"],
        ["/v3electionpb.Election/Leader"] = ["election/leader"],
        ["/v3electionpb.Election/Observe"] = ["election/observe"],
        ["/v3electionpb.Election/Resign"] = ["election/resign"],
    }.ToFrozenDictionary(StringComparer.Ordinal);

    public JsonParser Parser { get; } = new(JsonParser.Settings.Default.WithIgnoreUnknownFields(true));

    public string ExamplePath => "/v3/kv/range";

    public IEnumerable<string> PathsOf(IMethod method) =>
        UrlPathsByMethod.GetValueOrDefault(method.FullName, []).SelectMany(static path => new[] { "/v3/" + path, "/v3beta/" + path });

    /// <summary>
    /// Blocks cross-site requests by rejecting any request with an Origin header. CORS would not stop them: the gateway accepts any content
    /// type, so a browser can call it without a preflight.
    /// </summary>
    public ServerError? ValidateHeaders(HttpContext http, bool isStream) => http.Request.Headers.Origin.Count > 0 ? OriginNotAllowed : null;

    public IEnumerable<ReadOnlyMemory<byte>> SplitRequests(byte[] body)
    {
        ReadOnlyMemory<byte> rest = body;
        do
        {
            int length = GetFirstJsonValueLength(rest.Span);
            yield return rest[..length];
            rest = rest[length..].TrimStart(" \t\r\n"u8);
        }
        while (!rest.IsEmpty);
    }

    public async Task SendResponseAsync(HttpContext http, IMessage reply, Metadata trailers)
    {
        await using ChunkedJsonReply json = new(reply, Formatter, isCompact: true);
        await json.SendResponseAsync(http);
    }

    public Task SendErrorAsync(HttpContext http, RpcException error) => HttpBodies.WriteAsync(
        http, HttpBodies.ToHttpStatus(error.StatusCode), HttpBodies.JsonContentType,
        CompactJson.Serialize(
            new JsonObject { ["error"] = error.Status.Detail, ["code"] = (int)error.StatusCode, ["message"] = error.Status.Detail }));

    public async Task SendStreamReplyAsync(HttpContext http, IMessage reply, CancellationToken cancellationToken)
    {
        await using ChunkedJsonReply json = new(reply, Formatter, isCompact: true);
        await json.SendStreamPartAsync(http, HttpBodies.JsonContentType, [.. "{\"result\":"u8], [.. "}\n"u8], cancellationToken);
    }

    public Task EndStreamAsync(HttpContext http, RpcException? error, Metadata trailers)
    {
        if (error is null)
            return Task.CompletedTask;
        int status = HttpBodies.ToHttpStatus(error.StatusCode);
        if (!http.Response.HasStarted)
            http.Response.StatusCode = status;
        JsonObject fields = new()
        {
            ["code"] = (int)error.StatusCode,
            ["grpc_code"] = (int)error.StatusCode,
            ["http_code"] = status,
            ["message"] = error.Status.Detail,
            ["http_status"] = ReasonPhrases.GetReasonPhrase(status),
        };
        return WriteLineAsync(http, CompactJson.Serialize(new JsonObject { ["error"] = fields }), http.RequestAborted);
    }

    private static int GetFirstJsonValueLength(ReadOnlySpan<byte> values)
    {
        Utf8JsonReader reader = new(values, new JsonReaderOptions { AllowMultipleValues = true });
        try
        {
            if (values.IsEmpty || !reader.Read())
                return 0;
            reader.Skip();
            return (int)reader.BytesConsumed;
        }
        catch (JsonException e)
        {
            throw ServerError.Invalid($"the request body is not valid JSON: {JsonErrorFormatter.Describe(e)}").ToRpcException();
        }
    }

    private static Task WriteLineAsync(HttpContext http, string json, CancellationToken cancellationToken) =>
        HttpBodies.WritePartAsync(http, HttpBodies.JsonContentType, Encoding.UTF8.GetBytes(json + "\n"), cancellationToken);
}
