using System.Net.Sockets;
using Grpc.Core;
using Regatta.Security.Connections;

namespace Regatta.Protocol.Channels;

/// <summary>
/// Classifies a failed gRPC call, so that the caller can decide whether to retry: was the request never sent, or did the connection break?
/// Pure and thread-safe.
/// </summary>
public static class BrokenCall
{
    // The gRPC library has no code for this error.
    private const string MessageTooLargeText = "Received message exceeds the maximum configured message size.";

    /// <summary>Whether the request is known not to have been sent. If so, even a write is safe to retry on another node.</summary>
    public static bool NeverSent(RpcException e) => GetTransportError(e) is HttpRequestException failure && IsConnectFailure(failure);

    /// <summary>Whether the call failed because the connection broke. The node may or may not have received the request.</summary>
    /// <remarks>
    /// This checks the underlying exception, not the status code: the gRPC library reports INTERNAL if a connection breaks while it is
    /// being established.
    /// </remarks>
    public static bool Broke(RpcException e) => GetTransportError(e) is HttpRequestException or IOException;

    /// <summary>Briefly describes the root cause of a connection failure. Null if the error came from the node itself.</summary>
    public static string? Cause(RpcException e) => GetTransportError(e) is { } cause ? ConnectException.Describe(cause) : null;

    /// <summary>
    /// Whether the connection was closed or reset, also while it was being established. Unlike a refusal or a timeout, that can happen to a
    /// node that is running and reachable.
    /// </summary>
    internal static bool WasReset(RpcException e) => GetTransportError(e)?.GetBaseException() switch
    {
        SocketException socket =>
            socket.SocketErrorCode is SocketError.ConnectionReset or SocketError.ConnectionAborted or SocketError.Shutdown,
        IOException or ObjectDisposedException => true,
        _ => false,
    };

    /// <summary>Whether this client has dropped a successful reply. If a node refuses a large request, its error has trailers.</summary>
    internal static bool ReplyWasTooLarge(RpcException e) => e.Status.Detail == MessageTooLargeText && e.Trailers.Count == 0;

    internal static bool IsConnectFailure(HttpRequestException e) =>
        e.HttpRequestError is HttpRequestError.ConnectionError or HttpRequestError.NameResolutionError
            or HttpRequestError.SecureConnectionError;

    private static Exception? GetTransportError(RpcException e)
    {
        ArgumentNullException.ThrowIfNull(e);
        return e.Status.DebugException;
    }
}
