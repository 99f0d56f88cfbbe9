using System.Net.Sockets;
using Grpc.Core;
using Regatta.Security;

namespace Regatta.Protocol.Channels;

/// <summary>
/// Classifies a failed gRPC call, so that the caller can decide whether to retry: was the request never sent, or did the connection break?
/// Pure and thread-safe.
/// </summary>
public static class BrokenCall
{
    /// <summary>The request was not sent, or the node says that it did not begin it: even a write may go to another node.</summary>
    public static bool NeverSent(RpcException e) => Of(e) is HttpRequestException failure && HadNoConnection(failure);

    /// <summary>
    /// The connection broke, before or after the request was received. (While a connection is being established, the library reports this
    /// as INTERNAL with an inner exception.)
    /// </summary>
    public static bool Broke(RpcException e) => Of(e) is HttpRequestException or IOException;

    /// <summary>A short description of the innermost cause; null: the node answered.</summary>
    public static string? Cause(RpcException e) => Of(e) is not { } cause
        ? null
        : cause.InnerException is UnansweredException unanswered ? unanswered.Message
        : TlsFailure.Describe(cause) ?? Innermost(cause) switch
        {
            SocketException { SocketErrorCode: SocketError.ConnectionRefused } => "connection refused",
            SocketException { SocketErrorCode: SocketError.TimedOut } => "connection timed out",
            SocketException { SocketErrorCode: SocketError.ConnectionReset } => "connection closed",
            SocketException { SocketErrorCode: SocketError.HostNotFound or SocketError.NoData or SocketError.TryAgain } => "unknown host",
            ObjectDisposedException or HttpIOException { HttpRequestError: HttpRequestError.ResponseEnded } => "connection closed",
            HttpProtocolException reset => $"HTTP/2 error code {reset.ErrorCode}",
            Exception other => other.Message,
        };

    internal static bool HadNoConnection(HttpRequestException e) =>
        e.HttpRequestError is HttpRequestError.ConnectionError or HttpRequestError.NameResolutionError
            or HttpRequestError.SecureConnectionError
        || e.InnerException is UnansweredException;

    private static Exception? Of(RpcException e)
    {
        ArgumentNullException.ThrowIfNull(e);
        return e.Status.DebugException;
    }

    private static Exception Innermost(Exception e)
    {
        while (e.InnerException is { } inner)
            e = inner;
        return e;
    }
}
