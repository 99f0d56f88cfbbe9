using System.Globalization;
using Grpc.AspNetCore.Server;
using Grpc.Core;
using Microsoft.AspNetCore.Http;

namespace Regatta.Api.Transport;

/// <summary>
/// Answers malformed gRPC frames with INVALID_ARGUMENT. Without it, their exceptions would be mistaken for a damaged file or a broken
/// connection, or the gRPC library would answer UNKNOWN, which tells a client that its write may have been applied.
/// </summary>
internal static class MalformedFrames
{
    // The length is above 2^31-1. The library's other exceptions of this type concern the connection.
    private const string TooLarge = "Message too large";

    /// <param name="exception">Thrown by the library while it read a request.</param>
    /// <returns>Null: the frame is not the cause.</returns>
    public static Status? StatusOf(Exception? exception) =>
        exception is InvalidDataException || (exception is IOException && exception.Message.StartsWith(TooLarge, StringComparison.Ordinal))
            ? new Status(StatusCode.InvalidArgument, $"the request is not a valid gRPC message: {exception.Message}")
            : null;

    /// <summary>Wraps a method so that the status is also right if the library reads the only request before it calls the method.</summary>
    public static RequestDelegate Explaining(RequestDelegate call) => context =>
    {
        Task done = call(context);
        return done.IsCompletedSuccessfully && context.Response.HasStarted ? done : ExplainAsync(done, context);
    };

    private static async Task ExplainAsync(Task call, HttpContext context)
    {
        await call;
        // Nothing was sent yet: the library's answer is still in the headers and can be changed.
        if (context.Response.HasStarted || context.Features.Get<IServerCallContextFeature>() is not { } feature)
            return;
        if (StatusOf(feature.ServerCallContext.Status.DebugException) is { } status)
        {
            context.Response.Headers.GrpcStatus = ((int)status.StatusCode).ToString(CultureInfo.InvariantCulture);
            context.Response.Headers.GrpcMessage = status.Detail;
        }
    }
}
