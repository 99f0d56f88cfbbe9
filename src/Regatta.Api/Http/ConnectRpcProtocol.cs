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
internal sealed class ConnectRpcProtocol : IJsonGatewayProtocol
{
    private const string StreamContentType = "application/connect+json";
    private const string TrailerPrefix = "trailer-";
    private const int FrameHeaderBytes = 5;
    private const byte EndStreamFlag = 2;

    private static readonly ServerError BadFrame =
        ServerError.Invalid(
            "malformed stream: each message must consist of a zero byte, a length (4 bytes, big endian), and that many bytes of JSON");

    public static ConnectRpcProtocol Instance { get; } = new();

    public JsonParser Parser => JsonParser.Default;

    public string ExamplePath => "/regatta.v1.KV/Range";

    public IEnumerable<string> PathsOf(IMethod method) => [method.FullName];

    public ServerError? ValidateHeaders(HttpContext http, bool isStream)
    {
        // Require a JSON content type to block cross-site requests. A browser sends such a request only after a CORS preflight, which this
        // server refuses.
        string type = isStream ? StreamContentType : HttpBodies.JsonContentType;
        if (http.Request.ContentType?.Split(';')[0].Trim() == type)
            return null;
        return ServerError.Invalid($"the content-type header must be {type} for this method");
    }

    public IEnumerable<ReadOnlyMemory<byte>> SplitRequests(byte[] body)
    {
        for (int offset = 0; offset < body.Length;)
        {
            int start = offset + FrameHeaderBytes;
            long length = start <= body.Length ? BinaryPrimitives.ReadUInt32BigEndian(body.AsSpan(offset + 1)) : long.MaxValue;
            if (length > body.Length - start || body[offset] != 0)
                throw BadFrame.ToRpcException();
            yield return body.AsMemory(start, (int)length);
            offset = start + (int)length;
        }
    }

    public async Task SendResponseAsync(HttpContext http, IMessage reply, Metadata trailers)
    {
        foreach (Metadata.Entry trailer in trailers)
            http.Response.Headers.Append(TrailerPrefix + trailer.Key, FormatTrailer(trailer));
        await using ChunkedJsonReply json = new(reply, JsonFormatter.Default, isCompact: false);
        await json.SendResponseAsync(http);
    }

    public Task SendErrorAsync(HttpContext http, RpcException error)
    {
        string? outcome = error.Trailers.GetValue(WriteOutcomes.MetadataName);
        if (outcome is not null && !http.Response.HasStarted)
            http.Response.Headers[TrailerPrefix + WriteOutcomes.MetadataName] = outcome;
        return HttpBodies.WriteAsync(
            http, HttpBodies.ToHttpStatus(error.StatusCode), HttpBodies.JsonContentType, ErrorToJson(error).ToJsonString());
    }

    public async Task SendStreamReplyAsync(HttpContext http, IMessage reply, CancellationToken cancellationToken)
    {
        await using ChunkedJsonReply json = new(reply, JsonFormatter.Default, isCompact: false);
        await json.SendStreamPartAsync(http, StreamContentType, FrameHeaderOf(flags: 0, json.Bytes), [], cancellationToken);
    }

    public Task EndStreamAsync(HttpContext http, RpcException? error, Metadata trailers)
    {
        JsonObject end = [];
        if (error is not null)
            end["error"] = ErrorToJson(error);
        if (trailers.Count > 0)
            end["metadata"] = new JsonObject(trailers.Where(static trailer => trailer.Key != ErrorDetails.MetadataName)
                .GroupBy(static trailer => trailer.Key)
                .Select(static entries => KeyValuePair.Create(entries.Key, (JsonNode?)new JsonArray([.. entries.Select(FormatTrailer)]))));
        byte[] json = Encoding.UTF8.GetBytes(end.ToJsonString());
        return HttpBodies.WritePartAsync(
            http, StreamContentType, [.. FrameHeaderOf(EndStreamFlag, json.Length), .. json], http.RequestAborted);
    }

    private static JsonObject ErrorToJson(RpcException failure)
    {
        ServerError error = V1Errors.FromRpcException(failure);
        Google.Rpc.ErrorInfo info = ErrorDetails.CreateInfo(V1Errors.ReasonOf(error.Kind), error.Metadata);
        JsonObject detail = new()
        {
            ["type"] = Google.Rpc.ErrorInfo.Descriptor.FullName,
            ["value"] = info.ToByteString().ToBase64().TrimEnd('='),
            ["debug"] = JsonNode.Parse(JsonFormatter.Default.Format(info)),
        };
        return new JsonObject
        {
            ["code"] = error.Kind == ErrorKind.Cancelled ? "canceled" : JsonNamingPolicy.SnakeCaseLower.ConvertName($"{error.GeneralKind}"),
            ["message"] = error.Message,
            ["details"] = new JsonArray(detail),
        };
    }

    private static string FormatTrailer(Metadata.Entry trailer) =>
        trailer.IsBinary ? Convert.ToBase64String(trailer.ValueBytes) : trailer.Value;

    private static byte[] FrameHeaderOf(byte flags, long length)
    {
        byte[] header = [flags, 0, 0, 0, 0];
        BinaryPrimitives.WriteUInt32BigEndian(header.AsSpan(1), (uint)length);
        return header;
    }
}
