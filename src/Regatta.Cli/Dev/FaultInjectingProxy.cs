using System.Net;
using System.Net.Sockets;
using System.Threading.Channels;

namespace Regatta.Cli.Dev;

/// <summary>
/// Proxies TCP connections from one dev site to a node of another, applying the simulated delays and outages of both sites.
/// </summary>
/// <param name="port">The node's replication port on 127.0.0.1.</param>
internal sealed class FaultInjectingProxy(SimulatedSiteLink from, SimulatedSiteLink to, int port, TimeProvider clock)
{
    // At most 16 MiB are in flight in each direction.
    private const int ChunkBytes = 16 << 10;
    private const int MaxChunksInFlight = 1024;

    /// <summary>Proxies one connection until either end closes it, or either site's simulated network link is cut.</summary>
    public async Task ForwardAsync(Stream client, CancellationToken stop)
    {
        using CancellationTokenSource closed = CancellationTokenSource.CreateLinkedTokenSource(stop, from.Disconnected, to.Disconnected);
        using TcpClient node = new(AddressFamily.InterNetwork) { NoDelay = true };
        await node.ConnectAsync(IPAddress.Loopback, port, closed.Token);
        Stream server = node.GetStream();
        await Task.WhenAll(CopyAsync(client, server, closed), CopyAsync(server, client, closed));
    }

    // Keeps reading while earlier chunks are being delayed, so that the delays overlap instead of adding up, as on a real network.
    private async Task CopyAsync(Stream source, Stream target, CancellationTokenSource closed)
    {
        Channel<DelayedChunk> inFlight = Channel.CreateBounded<DelayedChunk>(MaxChunksInFlight);
        Task readTask = ReadAsync(source, inFlight.Writer, closed.Token);
        try
        {
            await foreach (DelayedChunk chunk in inFlight.Reader.ReadAllAsync(closed.Token))
            {
                TimeSpan remaining = from.InjectedLatency + to.InjectedLatency - clock.GetElapsedTime(chunk.ReadTimestamp);
                if (remaining > TimeSpan.Zero)
                    await Task.Delay(remaining, clock, closed.Token);
                await target.WriteAsync(chunk.Bytes, closed.Token);
            }
        }
        finally
        {
            await closed.CancelAsync();
            await readTask;
        }
    }

    private async Task ReadAsync(Stream source, ChannelWriter<DelayedChunk> inFlight, CancellationToken closed)
    {
        byte[] buffer = new byte[ChunkBytes];
        try
        {
            while (await source.ReadAsync(buffer, closed) is > 0 and int count)
                await inFlight.WriteAsync(new DelayedChunk(buffer[..count], clock.GetTimestamp()), closed);
        }
        finally
        {
            inFlight.Complete();
        }
    }

    private readonly record struct DelayedChunk(byte[] Bytes, long ReadTimestamp);
}
