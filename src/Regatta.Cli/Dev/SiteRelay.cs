using System.Net;
using System.Net.Sockets;
using System.Threading.Channels;

namespace Regatta.Cli.Dev;

/// <summary>
/// Proxies TCP connections from one dev site to a node of another, applying the simulated delays and outages of both sites.
/// </summary>
/// <param name="port">The node's replication port on 127.0.0.1.</param>
internal sealed class SiteRelay(Uplink from, Uplink to, int port, TimeProvider clock)
{
    // At most 16 MiB are in flight in each direction.
    private const int ChunkBytes = 16 << 10;
    private const int MaxChunks = 1024;

    /// <summary>Proxies one connection until either end closes it, or either site's simulated network link is cut.</summary>
    public async Task CarryAsync(Stream caller, CancellationToken stop)
    {
        using CancellationTokenSource open = CancellationTokenSource.CreateLinkedTokenSource(stop, from.Cut, to.Cut);
        using TcpClient node = new(AddressFamily.InterNetwork) { NoDelay = true };
        await node.ConnectAsync(IPAddress.Loopback, port, open.Token);
        Stream callee = node.GetStream();
        await Task.WhenAll(CopyAsync(caller, callee, open), CopyAsync(callee, caller, open));
    }

    // Keeps reading while earlier chunks are being delayed, so that the delays overlap instead of adding up, as on a real network.
    private async Task CopyAsync(Stream source, Stream target, CancellationTokenSource open)
    {
        Channel<Chunk> inFlight = Channel.CreateBounded<Chunk>(MaxChunks);
        Task reading = ReadAsync(source, inFlight.Writer, open.Token);
        try
        {
            await foreach (Chunk chunk in inFlight.Reader.ReadAllAsync(open.Token))
            {
                TimeSpan left = from.Delay + to.Delay - clock.GetElapsedTime(chunk.ReadAt);
                if (left > TimeSpan.Zero)
                    await Task.Delay(left, clock, open.Token);
                await target.WriteAsync(chunk.Bytes, open.Token);
            }
        }
        finally
        {
            await open.CancelAsync();
            await reading;
        }
    }

    private async Task ReadAsync(Stream source, ChannelWriter<Chunk> inFlight, CancellationToken open)
    {
        byte[] buffer = new byte[ChunkBytes];
        try
        {
            while (await source.ReadAsync(buffer, open) is > 0 and int count)
                await inFlight.WriteAsync(new Chunk(buffer[..count], clock.GetTimestamp()), open);
        }
        finally
        {
            inFlight.Complete();
        }
    }

    /// <summary>Bytes in flight, with the timestamp at which they were read.</summary>
    private readonly record struct Chunk(byte[] Bytes, long ReadAt);
}
