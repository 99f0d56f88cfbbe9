using System.Net;
using System.Net.Sockets;
using System.Security.Cryptography;
using System.Text;
using Regatta.Cli.Running;

namespace Regatta.Cli.Dev;

/// <summary>Consecutive free TCP ports on 127.0.0.1 that no other <c>regatta dev</c> chooses until they are disposed.</summary>
/// <remarks>
/// Nothing listens on a port before its node starts, or while its site is down. So the UDP port of the same number serves as its lock. That
/// lock holds across users, and the system releases it when the process ends.
/// </remarks>
internal sealed class PortReservation : IDisposable
{
    // Stay below the range from which the system assigns ports (32768 and up on Linux).
    private const int SearchStart = 21_000;
    private const int SearchEnd = 32_000;

    private readonly List<Socket> _locks = [];

    private PortReservation(int firstPort) => FirstPort = firstPort;

    public int FirstPort { get; }

    /// <param name="directory">The search starts at a hash of this path, so that a restart usually gets the same ports.</param>
    /// <exception cref="CommandException">There are not enough free ports.</exception>
    public static PortReservation Acquire(int count, string directory)
    {
        int blocks = (SearchEnd - SearchStart) / count;
        int start = BitConverter.ToUInt16(SHA256.HashData(Encoding.UTF8.GetBytes(directory))) % blocks;
        for (int i = 0; i < blocks; i++)
        {
            PortReservation reservation = new(SearchStart + ((start + i) % blocks * count));
            if (reservation.TryLock(count))
                return reservation;
            reservation.Dispose();
        }
        throw new CommandException(
            ExitCode.Failed, $"cannot find {count} consecutive free ports between {SearchStart} and {SearchEnd}",
            "choose the ports with --base-port");
    }

    /// <summary>Whether a node could listen on this TCP port now.</summary>
    public static bool IsFree(int port)
    {
        using Socket probe = new(AddressFamily.InterNetwork, SocketType.Stream, ProtocolType.Tcp);
        return TryBind(probe, port);
    }

    public void Dispose() => _locks.ForEach(static portLock => portLock.Dispose());

    private static bool TryBind(Socket socket, int port)
    {
        try
        {
            socket.Bind(new IPEndPoint(IPAddress.Loopback, port));
            return true;
        }
        catch (SocketException)
        {
            return false;
        }
    }

    private bool TryLock(int count)
    {
        foreach (int port in Enumerable.Range(FirstPort, count))
        {
            Socket portLock = new(AddressFamily.InterNetwork, SocketType.Dgram, ProtocolType.Udp);
            _locks.Add(portLock);
            // Lock first: a probe of another process's port could keep its node from listening.
            if (!TryBind(portLock, port) || !IsFree(port))
                return false;
        }
        return true;
    }
}
