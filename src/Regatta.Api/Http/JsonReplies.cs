using System.Buffers.Binary;
using System.Text;
using System.Text.Json;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Http;

/// <summary>Writes the replies and errors of the JSON API in the format of the Connect protocol (connectrpc.com).</summary>
internal static class JsonReplies
{
    private const int StatusClientClosed = 499;

    public static Task AnswerAsync(HttpContext http, IMessage reply, Metadata trailers)
    {
        foreach (Metadata.Entry trailer in trailers)
            http.Response.Headers.Append("trailer-" + trailer.Key, Text(trailer));
        return WriteAsync(http, StatusCodes.Status200OK, JsonFormatter.Default.Format(reply));
    }

    public static Task RefuseAsync(HttpContext http, RpcException status) =>
        http.RequestAborted.IsCancellationRequested
            ? Task.CompletedTask
            : WriteAsync(http, StatusOf(status.StatusCode), JsonSerializer.Serialize(Error(status)));

    /// <summary>The error as the protocol has it.</summary>
    public static Dictionary<string, string> Error(RpcException status) =>
        new() { ["code"] = Name(status.StatusCode), ["message"] = status.Status.Detail };

    public static string Text(Metadata.Entry trailer) => trailer.IsBinary ? Convert.ToBase64String(trailer.ValueBytes) : trailer.Value;

    private static string Name(StatusCode code) =>
        code == StatusCode.Cancelled ? "canceled" : JsonNamingPolicy.SnakeCaseLower.ConvertName($"{code}");

    private static int StatusOf(StatusCode code) => code switch
    {
        StatusCode.Cancelled => StatusClientClosed,
        StatusCode.InvalidArgument or StatusCode.FailedPrecondition or StatusCode.OutOfRange => StatusCodes.Status400BadRequest,
        StatusCode.Unauthenticated => StatusCodes.Status401Unauthorized,
        StatusCode.PermissionDenied => StatusCodes.Status403Forbidden,
        StatusCode.NotFound => StatusCodes.Status404NotFound,
        StatusCode.AlreadyExists or StatusCode.Aborted => StatusCodes.Status409Conflict,
        StatusCode.ResourceExhausted => StatusCodes.Status429TooManyRequests,
        StatusCode.Unimplemented => StatusCodes.Status501NotImplemented,
        StatusCode.Unavailable => StatusCodes.Status503ServiceUnavailable,
        StatusCode.DeadlineExceeded => StatusCodes.Status504GatewayTimeout,
        _ => StatusCodes.Status500InternalServerError,
    };

    private static async Task WriteAsync(HttpContext http, int status, string json)
    {
        byte[] body = Encoding.UTF8.GetBytes(json);
        http.Response.StatusCode = status;
        http.Response.ContentType = JsonRequests.Single;
        http.Response.ContentLength = body.Length;
        await http.Response.Body.WriteAsync(body, http.RequestAborted);
    }
}

/// <summary>
/// Writes the replies of a streaming call of the JSON API as length-prefixed frames. The last frame carries the trailers and the error, if
/// any. Used by one thread at a time.
/// </summary>
internal sealed class JsonStream<T>(HttpContext http) : IServerStreamWriter<T>
{
    private const byte Last = 2;

    public WriteOptions? WriteOptions { get; set; }

    public Task WriteAsync(T message) => WriteAsync(message, CancellationToken.None);

    public Task WriteAsync(T message, CancellationToken cancellationToken) =>
        WriteAsync(flags: 0, JsonFormatter.Default.Format((IMessage)message!), cancellationToken);

    public Task EndAsync(RpcException? error, Metadata trailers)
    {
        Dictionary<string, object> end = [];
        if (error is not null)
            end["error"] = JsonReplies.Error(error);
        if (trailers.Count > 0)
            end["metadata"] = trailers.GroupBy(static trailer => trailer.Key)
                .ToDictionary(static same => same.Key, static same => same.Select(JsonReplies.Text).ToArray());
        return WriteAsync(Last, JsonSerializer.Serialize(end), http.RequestAborted);
    }

    private async Task WriteAsync(byte flags, string json, CancellationToken cancellationToken)
    {
        if (!http.Response.HasStarted)
            http.Response.ContentType = JsonRequests.Stream;
        byte[] frame = new byte[JsonRequests.Header + Encoding.UTF8.GetByteCount(json)];
        frame[0] = flags;
        BinaryPrimitives.WriteUInt32BigEndian(frame.AsSpan(1), (uint)(frame.Length - JsonRequests.Header));
        Encoding.UTF8.GetBytes(json, frame.AsSpan(JsonRequests.Header));
        await http.Response.Body.WriteAsync(frame, cancellationToken);
        await http.Response.Body.FlushAsync(cancellationToken);
    }
}
