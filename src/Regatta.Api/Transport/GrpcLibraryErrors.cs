using System.Globalization;
using Grpc.AspNetCore.Server;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Microsoft.AspNetCore.Http.Features;
using Regatta.Api.Messages;
using Regatta.Protocol.Channels;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>Converts the exceptions that the gRPC library throws while reading a request to Regatta's own errors.</summary>
/// <remarks>
/// For a malformed frame, the library throws general exceptions that would be mistaken for file corruption or a broken connection, or be
/// reported as UNKNOWN. UNKNOWN would wrongly tell the client that its write might have been applied.
/// </remarks>
internal static class GrpcLibraryErrors
{
    // The text of the gRPC library's IOException for a message length above 2^31-1. Its other IOExceptions are connection errors.
    private const string TooLargeMessage = "Message too large";

    /// <returns>Null if the exception was not caused by a bad request, or if it already carries error details.</returns>
    public static ServerError? Translate(Exception? exception)
    {
        if (exception is InvalidDataException
            || (exception is IOException && exception.Message.StartsWith(TooLargeMessage, StringComparison.Ordinal)))
            return ServerError.Invalid($"the request is not a valid gRPC message: {exception.Message}");
        if (exception is not RpcException { Trailers.Count: 0 } refusal)
            return null;
        return Translate(refusal.StatusCode, refusal.Status.Detail);
    }

    /// <summary>
    /// Wraps an endpoint to handle requests that the gRPC library rejects before our handler runs. The wrapper corrects the status code
    /// and, except on an etcd port, adds Regatta's error details.
    /// </summary>
    public static RequestDelegate WithErrorDetails(RequestDelegate call, PortCallPolicy port) => async context =>
    {
        try
        {
            await call(context);
            AddErrorDetails(context, port);
        }
        finally
        {
            // The library's context keeps a request that could not be parsed, and the web server keeps the features of pooled streams.
            context.Features[typeof(IServerCallContextFeature)] = null;
            (context.Features[typeof(IRequestBodyPipeFeature)] as CallMemoryTracker)?.Call = null;
        }
    };

    private static ServerError? Translate(StatusCode code, string message) => code switch
    {
        // Leave DEADLINE_EXCEEDED without error details. That is how clients recognize a call that the node never answered.
        StatusCode.OK or StatusCode.DeadlineExceeded => null,
        StatusCode.ResourceExhausted => new(ErrorKind.RequestTooLarge, message),
        StatusCode.Unimplemented => new(ErrorKind.UnknownMethod, message),
        _ => new((ErrorKind)code, message),
    };

    private static void AddErrorDetails(HttpContext context, PortCallPolicy port)
    {
        // If the response has not started, the gRPC library's status is still in the unsent headers and can be changed.
        IHeaderDictionary headers = context.Response.Headers;
        if (context.Response.HasStarted || !Enum.TryParse(headers.GrpcStatus, out StatusCode code))
            return;
        ServerError? error = Translate(context.Features.Get<IServerCallContextFeature>()?.ServerCallContext.Status.DebugException);
        if (error is not null)
            (headers.GrpcStatus, headers.GrpcMessage) = (((int)error.GeneralKind).ToString(CultureInfo.InvariantCulture), error.Message);
        else
            error = Translate(code, Uri.UnescapeDataString(headers.GrpcMessage.ToString()));

        if (port.UsesEtcdSemantics)
            headers.Remove(ErrorDetails.MetadataName);
        else if (error is not null && !headers.ContainsKey(ErrorDetails.MetadataName))
            headers[ErrorDetails.MetadataName] = Convert.ToBase64String(V1Errors.DetailsOf(error).ValueBytes);
    }
}
