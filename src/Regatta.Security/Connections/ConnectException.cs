using System.Net.Sockets;
using System.Security.Authentication;

namespace Regatta.Security.Connections;

/// <summary>The steps of opening a connection, in order.</summary>
internal enum ConnectPhase
{
    NameLookup,
    Tcp,
    Proxy,
    Tls,
    Http2Preface,
}

/// <summary>
/// A connection could not be opened, so no request was sent. The message identifies the phase. It leaves the target to the caller, because
/// some URLs are secret.
/// </summary>
internal sealed class ConnectException(ConnectPhase phase, string message, Exception? cause = null) : IOException(message, cause)
{
    public ConnectPhase Phase => phase;

    /// <summary>The name lookup that has timed out and still runs, or null. Once it has succeeded, another attempt need not wait.</summary>
    public Task? PendingLookup { get; init; }

    public static ConnectException Create(ConnectPhase phase, Exception cause) => new(phase, Explain(phase, cause), cause);

    /// <summary>Briefly describes why a connection could not be opened, or why it broke.</summary>
    public static string Describe(Exception e) => (e.InnerException as ConnectException)?.Message ?? TlsFailure.Describe(e)
        ?? e.GetBaseException() switch
        {
            SocketException { SocketErrorCode: SocketError.ConnectionRefused } => "connection refused",
            // A read is aborted when the keep-alive check closes its socket.
            SocketException { SocketErrorCode: SocketError.TimedOut or SocketError.OperationAborted } => "connection timed out",
            SocketException { SocketErrorCode: SocketError.ConnectionReset } or EndOfStreamException or ObjectDisposedException
                or HttpIOException { HttpRequestError: HttpRequestError.ResponseEnded } => "connection closed",
            SocketException { SocketErrorCode: SocketError.HostNotFound or SocketError.NoData } => "unknown host",
            SocketException { SocketErrorCode: SocketError.TryAgain } => "no answer from the name server",
            HttpProtocolException reset => $"HTTP/2 error code {reset.ErrorCode}",
            Exception other => other.Message,
        };

    private static string Explain(ConnectPhase phase, Exception cause) => TlsFailure.Describe(cause) ?? cause.GetBaseException() switch
    {
        OperationCanceledException or SocketException { SocketErrorCode: SocketError.TimedOut } => $"{NameOf(phase)} timed out",
        // These can happen in only one phase.
        SocketException { SocketErrorCode: SocketError.ConnectionRefused } or AuthenticationException => Describe(cause),
        _ => $"{NameOf(phase)} failed: {Describe(cause)}",
    };

    private static string NameOf(ConnectPhase phase) => phase switch
    {
        ConnectPhase.NameLookup => "name lookup",
        ConnectPhase.Tcp => "TCP connection",
        ConnectPhase.Proxy => "CONNECT request",
        ConnectPhase.Tls => "TLS handshake",
        _ => "HTTP/2 preface",
    };
}
