using System.Net.Sockets;

namespace Regatta.Transport;

/// <summary>Describes why a server could not listen on its address, and what the operator can do. Pure and thread-safe.</summary>
public static class ListenFailure
{
    /// <summary>Whether an exception means that the operating system refused the address or port.</summary>
    public static bool IsListenError(Exception e) => e is IOException or SocketException;

    public static string Describe(string option, object address, Exception e)
    {
        ArgumentNullException.ThrowIfNull(e);
        return $"{option}: cannot listen on {address}: {GetReason(e)}";
    }

    // Use the innermost exception, because Kestrel wraps some socket errors up to twice.
    private static string GetReason(Exception e) => (e.GetBaseException() as SocketException)?.SocketErrorCode switch
    {
        SocketError.AddressAlreadyInUse => "the port is in use; stop the process that listens there, or choose another port",
        SocketError.AddressNotAvailable => "this machine does not have that address; use one that it has, or 0.0.0.0 for all of them",
        SocketError.AccessDenied => "the system does not allow it; ports below 1024 need special rights, so choose a higher one",
        SocketError.InvalidArgument => "the system rejects it; a link-local address needs its interface, as in [fe80::1%eth0]",
        _ => e.Message,
    };
}
