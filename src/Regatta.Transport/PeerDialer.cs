using System.Net;
using System.Net.Sockets;

namespace Regatta.Transport;

/// <summary>
/// Connects to one other node, and reconnects with backoff until the network is closed. Of two nodes, the one with the lower id dials.
/// </summary>
internal sealed class PeerDialer(long nodeId, PeerNetworkOptions options, PeerSessions sessions, ConnectionLog journal, TimeProvider time)
{
    public async Task RunAsync(CancellationToken stopping)
    {
        TimeSpan ceiling = options.MinBackOff;
        try
        {
            while (!stopping.IsCancellationRequested)
            {
                long started = time.GetTimestamp();
                bool wasUp = false;
                foreach (string address in options.AddressesOf(nodeId))
                    wasUp = wasUp || await TryOnceAsync(address, stopping).ConfigureAwait(false);
                // Reset the backoff only if the connection stayed up for a while. One that breaks at once counts as a failed attempt.
                bool wasGood = wasUp && time.GetElapsedTime(started) >= options.MaxBackOff;
                ceiling = wasGood ? options.MinBackOff : Min(2 * ceiling, options.MaxBackOff);
                await Task.Delay(BackOff(ceiling), time, stopping).ConfigureAwait(false);
            }
        }
        catch (Exception) when (stopping.IsCancellationRequested)
        {
            // The network is closing.
        }
    }

    private static TimeSpan Min(TimeSpan a, TimeSpan b) => a < b ? a : b;

    /// <summary>Picks a random reconnect delay, so that nodes that were disconnected together do not all dial at once.</summary>
    private TimeSpan BackOff(TimeSpan ceiling) =>
        options.MinBackOff + (Random.Shared.NextDouble() * (ceiling - options.MinBackOff));

    private async Task<bool> TryOnceAsync(string target, CancellationToken stopping)
    {
        string address = "its address";
        try
        {
            EndPoint endPoint = options.DialAddress(nodeId, target);
            address = endPoint.ToString()!;
            using PeerSocket socket = new(await ConnectAsync(endPoint, stopping).ConfigureAwait(false));
            return await sessions.RunAsync(socket, nodeId, PeerAddress.HostOf(target), stopping).ConfigureAwait(false);
        }
        catch (Exception e) when (!stopping.IsCancellationRequested)
        {
            // Catch every failure: the dial loop must continue, or the peer would stay disconnected for good.
            journal.NoConnection(nodeId, isDialled: true, address, "cannot be reached: " + e.Message);
            return false;
        }
    }

    private async Task<Socket> ConnectAsync(EndPoint endPoint, CancellationToken stopping)
    {
        using CancellationTokenSource late = new(options.HandshakeTimeout, time);
        using CancellationTokenSource either = CancellationTokenSource.CreateLinkedTokenSource(late.Token, stopping);
        Socket socket = new(SocketType.Stream, ProtocolType.Tcp);
        try
        {
            await socket.ConnectAsync(endPoint, either.Token).ConfigureAwait(false);
            return socket;
        }
        catch
        {
            socket.Dispose();
            throw;
        }
    }
}
