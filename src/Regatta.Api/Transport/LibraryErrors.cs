using System.Globalization;
using Grpc.AspNetCore.Server;
using Grpc.Core;
using Microsoft.AspNetCore.Http;
using Regatta.Api.Messages;
using Regatta.Protocol.Channels;
using Regatta.Server;

namespace Regatta.Api.Transport;

/// <summary>
/// Gives a status and a reason to the errors that the gRPC library raises while it reads a request. A malformed frame would otherwise be
/// mistaken for a damaged file or a broken connection, or get UNKNOWN, which tells a client that its write may have been applied.
/// </summary>
internal static class LibraryErrors
{
    // The length is above 2^31-1. The library's other exceptions of this type concern the connection.
    private const string TooLarge = "Message too large";

    /// <param name="exception">Thrown by the library while it read a request.</param>
    /// <returns>Null: the request is not the cause, or the error has a reason already.</returns>
    public static ServerError? Of(Exception? exception) =>
        exception is InvalidDataException || (exception is IOException && exception.Message.StartsWith(TooLarge, StringComparison.Ordinal))
            ? ServerError.Invalid($"the request is not a valid gRPC message: {exception.Message}")
            : exception is RpcException { Trailers.Count: 0 } refusal ? Of(refusal.StatusCode, refusal.Status.Detail) : null;

    /// <summary>Wraps a method so that the error is also right if the call ends before the method runs.</summary>
    public static RequestDelegate Explaining(RequestDelegate call, Port port) => context =>
    {
        Task done = call(context);
        return done.IsCompletedSuccessfully && context.Response.HasStarted ? done : ExplainAsync(done, context, port);
    };

    private static ServerError? Of(StatusCode code, string message) => code switch
    {
        // A client takes a deadline without a reason to mean that the node has not answered.
        StatusCode.OK or StatusCode.DeadlineExceeded => null,
        StatusCode.ResourceExhausted => new(ErrorKind.RequestTooLarge, message),
        StatusCode.Unimplemented => new(ErrorKind.UnknownMethod, message),
        _ => new((ErrorKind)code, message),
    };

    private static async Task ExplainAsync(Task call, HttpContext context, Port port)
    {
        await call;
        // Nothing was sent yet: the library's answer is still in the headers and can be changed.
        IHeaderDictionary headers = context.Response.Headers;
        if (context.Response.HasStarted || !Enum.TryParse(headers.GrpcStatus, out StatusCode code))
            return;
        ServerError? error = Of(context.Features.Get<IServerCallContextFeature>()?.ServerCallContext.Status.DebugException);
        if (error is not null)
            (headers.GrpcStatus, headers.GrpcMessage) = (((int)error.General).ToString(CultureInfo.InvariantCulture), error.Message);
        else
            error = Of(code, Uri.UnescapeDataString(headers.GrpcMessage.ToString()));

        if (port.HasEtcdRules)
            headers.Remove(ErrorDetails.MetadataName);
        else if (error is not null && !headers.ContainsKey(ErrorDetails.MetadataName))
            headers[ErrorDetails.MetadataName] = Convert.ToBase64String(V1Errors.DetailsOf(error).ValueBytes);
    }
}
