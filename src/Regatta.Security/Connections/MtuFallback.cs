using System.Collections.Concurrent;
using System.Net;
using System.Net.Sockets;

namespace Regatta.Security.Connections;

/// <summary>Works around paths that silently drop large packets (MTU black holes). Use one instance per server. Thread-safe.</summary>
/// <remarks>
/// Such a path accepts connections, which then stall and are closed. So if the last attempt at an address was accepted, the next one uses
/// small segments in both directions. That costs about 1 % of the bandwidth if the cause was another. Only Linux has the socket option.
/// </remarks>
internal sealed class MtuFallback
{
    // With their headers, such segments fit into 1,280 bytes, the smallest MTU that IPv6 allows.
    private const int FallbackSegmentBytes = 1220;
    private const int TcpMaxSegOption = 2;

    private readonly ConcurrentDictionary<IPAddress, bool> _smallSegmentAddresses = new();

    public async Task ConnectAsync(Socket socket, IPAddress address, int port, CancellationToken token)
    {
        if (OperatingSystem.IsLinux() && _smallSegmentAddresses.ContainsKey(address) && !IPAddress.IsLoopback(address))
            socket.SetRawSocketOption((int)SocketOptionLevel.Tcp, TcpMaxSegOption, BitConverter.GetBytes(FallbackSegmentBytes));
        try
        {
            await socket.ConnectAsync(address, port, token).ConfigureAwait(false);
            _smallSegmentAddresses[address] = true;
        }
        catch
        {
            _smallSegmentAddresses.TryRemove(address, out _);
            throw;
        }
    }
}
