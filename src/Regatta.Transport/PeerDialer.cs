using System.Net;
using System.Net.Sockets;
using Regatta.Security.Connections;

namespace Regatta.Transport;

/// <summary>
/// Connects to one other node, and reconnects with backoff until the network is closed. Of two nodes, the one with the lower id dials.
/// </summary>
internal sealed class PeerDialer(long nodeId, PeerNetworkOptions options, PeerSessionRunner sessions, ConnectionLog log, TimeProvider time)
{
    private readonly Dialer _dialer = new(options.HandshakeTimeout, time)
    {
        Mtu = new(),
        Resolver = options.Resolver,
        WaitsForSlowLookup = true,
    };

    public async Task RunAsync(CancellationToken stopping)
    {
        Backoff backoff = new(options.InitialBackoff, options.MaxBackoff, Random.Shared);
        try
        {
            while (!stopping.IsCancellationRequested)
            {
                long startedAt = time.GetTimestamp();
                bool wasConnected = false;
                foreach (string address in options.GetAddresses(nodeId))
                    wasConnected = wasConnected || await DialAndServeAsync(address, stopping).ConfigureAwait(false);
                // Reset the backoff only if the connection stayed up for a while. One that breaks at once counts as a failed attempt.
                if (wasConnected && time.GetElapsedTime(startedAt) >= options.MaxBackoff)
                    backoff.Reset();
                await Task.Delay(backoff.Next(), time, stopping).ConfigureAwait(false);
            }
        }
        catch (Exception) when (stopping.IsCancellationRequested)
        {
            // The network is closing.
        }
    }

    private async Task<bool> DialAndServeAsync(string target, CancellationToken stopping)
    {
        string address = "its address";
        try
        {
            EndPoint endPoint = options.GetDialEndPoint(nodeId, target);
            address = endPoint.ToString()!;
            using PeerSocket socket = new(await ConnectAsync(endPoint, stopping).ConfigureAwait(false));
            return await sessions.RunAsync(socket, nodeId, PeerAddress.GetHost(target), stopping).ConfigureAwait(false);
        }
        catch (Exception e) when (!stopping.IsCancellationRequested)
        {
            // Catch every failure: the dial loop must continue, or the peer would stay disconnected for good.
            log.RecordFailure(nodeId, isOutgoing: true, address, "cannot be reached: " + e.Message);
            return false;
        }
    }

    private Task<Socket> ConnectAsync(EndPoint endPoint, CancellationToken stopping) =>
        _dialer.ConnectAsync(endPoint is IPEndPoint ip ? new DnsEndPoint(ip.Address.ToString(), ip.Port) : (DnsEndPoint)endPoint, stopping);
}
