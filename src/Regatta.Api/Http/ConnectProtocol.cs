using System.Buffers.Binary;
using System.Text;
using System.Text.Json;
using System.Text.Json.Nodes;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Protocol.Channels;
using Regatta.Server;

namespace Regatta.Api.Http;

/// <summary>
/// The Connect protocol (connectrpc.com): <c>POST /SERVICE/METHOD</c>. In a stream, each message is prefixed with a flags byte and its
/// length. The last message carries the trailers and the error, if any.
/// </summary>
internal sealed class ConnectProtocol : IJsonProtocol
{
    private const string StreamType = "application/connect+json";
    private const int FrameHeader = 5;
    private const byte LastFrame = 2;

    private static readonly ServerError BadFrame =
        ServerError.Invalid(
            "malformed stream: each message must consist of a zero byte, a length (4 bytes, big endian), and that many bytes of JSON");

    public static ConnectProtocol Instance { get; } = new();

    public JsonParser Parser => JsonParser.Default;

    public string ExamplePath => "/regatta.v1.KV/Range";

    public IEnumerable<string> PathsOf(IMethod method) => [method.FullName];

    public ServerError? Objection(HttpContext http, bool isStream)
    {
        // Require a JSON content type to block cross-site requests. A browser sends such a request only after a CORS preflight, which this
        // server refuses.
        string type = isStream ? StreamType : HttpBodies.Json;
        return http.Request.ContentType?.Split(';')[0].Trim() == type ? null : ServerError.Invalid(
            $"the content-type header must be {type} for this method");
    }

    public IEnumerable<ReadOnlyMemory<byte>> Split(byte[] body)
    {
        for (int at = 0; at < body.Length;)
        {
            int start = at + FrameHeader;
            long length = start <= body.Length ? BinaryPrimitives.ReadUInt32BigEndian(body.AsSpan(at + 1)) : long.MaxValue;
            if (length > body.Length - start || body[at] != 0)
                throw BadFrame.ToRpcException();
            yield return body.AsMemory(start, (int)length);
            at = start + (int)length;
        }
    }

    public async Task AnswerAsync(HttpContext http, IMessage reply, Metadata trailers)
    {
        foreach (Metadata.Entry trailer in trailers)
            http.Response.Headers.Append("trailer-" + trailer.Key, Text(trailer));
        await using JsonReply json = new(reply, JsonFormatter.Default, isCompact: false);
        await json.AnswerAsync(http);
    }

    public Task RefuseAsync(HttpContext http, RpcException error) =>
        HttpBodies.WriteAsync(http, HttpBodies.StatusOf(error.StatusCode), HttpBodies.Json, Fields(error).ToJsonString());

    public async Task SendAsync(HttpContext http, IMessage reply, CancellationToken cancellationToken)
    {
        await using JsonReply json = new(reply, JsonFormatter.Default, isCompact: false);
        await json.SendAsync(http, StreamType, HeaderOf(flags: 0, json.Bytes), [], cancellationToken);
    }

    public Task EndAsync(HttpContext http, RpcException? error, Metadata trailers)
    {
        JsonObject end = [];
        if (error is not null)
            end["error"] = Fields(error);
        if (trailers.Count > 0)
            end["metadata"] = new JsonObject(trailers.Where(static trailer => trailer.Key != ErrorDetails.MetadataName)
                .GroupBy(static trailer => trailer.Key)
                .Select(static same => KeyValuePair.Create(same.Key, (JsonNode?)new JsonArray([.. same.Select(Text)]))));
        byte[] json = Encoding.UTF8.GetBytes(end.ToJsonString());
        return HttpBodies.WritePartAsync(http, StreamType, [.. HeaderOf(LastFrame, json.Length), .. json], http.RequestAborted);
    }

    private static JsonObject Fields(RpcException failure)
    {
        ServerError error = V1Errors.Read(failure);
        Google.Rpc.ErrorInfo info = ErrorDetails.Info(V1Errors.ReasonOf(error.Kind), error.Metadata);
        JsonObject detail = new()
        {
            ["type"] = Google.Rpc.ErrorInfo.Descriptor.FullName,
            ["value"] = info.ToByteString().ToBase64().TrimEnd('='),
            ["debug"] = JsonNode.Parse(JsonFormatter.Default.Format(info)),
        };
        return new JsonObject
        {
            ["code"] = error.Kind == ErrorKind.Cancelled ? "canceled" : JsonNamingPolicy.SnakeCaseLower.ConvertName($"{error.General}"),
            ["message"] = error.Message,
            ["details"] = new JsonArray(detail),
        };
    }

    private static string Text(Metadata.Entry trailer) => trailer.IsBinary ? Convert.ToBase64String(trailer.ValueBytes) : trailer.Value;

    private static byte[] HeaderOf(byte flags, long length)
    {
        byte[] header = [flags, 0, 0, 0, 0];
        BinaryPrimitives.WriteUInt32BigEndian(header.AsSpan(1), (uint)length);
        return header;
    }
}
