using System.Buffers;
using System.IO.Pipelines;
using System.Text;
using Grpc.Core;
using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Http;

internal static class HttpBodies
{
    public const string JsonContentType = "application/json";
    public const string TextContentType = "text/plain; charset=utf-8";

    /// <summary>Maximum JSON nesting depth. Enough for the most deeply nested transaction that can be parsed, and for its reply.</summary>
    public const int MaxJsonDepth = 256;

    private const int StatusClientClosed = 499;

    /// <exception cref="RpcException">INVALID_ARGUMENT: the body is too large or incomplete. CANCELLED: the connection broke.</exception>
    public static async Task<byte[]> ReadAsync(HttpContext http)
    {
        PipeReader body = http.Request.BodyReader;
        try
        {
            ReadResult read;
            while (!(read = await body.ReadAsync(http.RequestAborted)).IsCompleted)
                body.AdvanceTo(read.Buffer.Start, read.Buffer.End);
            byte[] bytes = read.Buffer.ToArray();
            body.AdvanceTo(read.Buffer.End);
            return bytes;
        }
        catch (BadHttpRequestException e)
        {
            throw new RpcException(new Status(StatusCode.InvalidArgument, e.Message, e));
        }
        catch (IOException e)
        {
            // The read can fail before Kestrel knows that the client is gone. Kestrel would then log the exception as a bug.
            http.Abort();
            throw new RpcException(new Status(StatusCode.Cancelled, "the connection broke during the request", e));
        }
    }

    /// <summary>Sends a whole response, unless the client is gone.</summary>
    public static async Task WriteAsync(HttpContext http, int status, string contentType, string text)
    {
        if (http.RequestAborted.IsCancellationRequested)
            return;
        byte[] body = Encoding.UTF8.GetBytes(text);
        http.Response.StatusCode = status;
        http.Response.ContentType = contentType;
        http.Response.ContentLength = body.Length;
        await http.Response.Body.WriteAsync(body, http.RequestAborted);
    }

    /// <summary>Marks a response as a stream, so that an nginx proxy does not buffer it.</summary>
    public static void SetStreamHeaders(HttpContext http, string contentType)
    {
        http.Response.ContentType = contentType;
        http.Response.Headers["X-Accel-Buffering"] = "no";
    }

    public static async Task WritePartAsync(HttpContext http, string contentType, byte[] part, CancellationToken cancellationToken)
    {
        if (!http.Response.HasStarted)
            SetStreamHeaders(http, contentType);
        await http.Response.Body.WriteAsync(part, cancellationToken);
        await http.Response.Body.FlushAsync(cancellationToken);
    }

    /// <summary>The HTTP status of a gRPC status code, as in google/rpc/code.proto.</summary>
    public static int ToHttpStatus(StatusCode code) => code switch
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
}
