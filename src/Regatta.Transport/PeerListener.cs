using System.Net;
using System.Net.Sockets;
using Microsoft.AspNetCore.Server.Kestrel.Transport.Sockets;

namespace Regatta.Transport;

/// <param name="serve">Serves a connection until it ends.</param>
internal sealed class PeerListener(IPEndPoint address, Func<PeerSocket, Task> serve, ConnectionLog log, TimeProvider time)
{
    /// <summary>Far more than a site needs. Stalled handshakes time out, so they do not count against the limit for long.</summary>
    private const int MaxConnections = 256;

    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(10);

    /// <summary>If port 0 was requested, <c>Start</c> replaces it with the assigned port.</summary>
    public IPEndPoint Address { get; private set; } = address;

    /// <summary>Completes when the listener has stopped and all its connections have ended.</summary>
    public Task Stopped { get; private set; } = Task.CompletedTask;

    /// <exception cref="IOException">The node cannot listen on the address.</exception>
    public void Start(CancellationToken stopping)
    {
        Socket? listener = null;
        try
        {
            listener = SocketTransportOptions.CreateDefaultBoundListenSocket(Address);
            listener.Listen();
        }
        catch (SocketException e)
        {
            listener?.Dispose();
            throw new IOException(ListenFailure.Describe("raft.address", Address, e), e);
        }

        Address = (IPEndPoint)listener.LocalEndPoint!;
        Stopped = AcceptAsync(listener, stopping);
    }

    private async Task AcceptAsync(Socket listener, CancellationToken stopping)
    {
        List<Task> connections = [];
        while (!stopping.IsCancellationRequested)
        {
            try
            {
                Socket client = await listener.AcceptAsync(stopping).ConfigureAwait(false);
                connections.RemoveAll(static connection => connection.IsCompleted);
                if (connections.Count < MaxConnections)
                    connections.Add(Task.Run(() => ServeAsync(client), CancellationToken.None));
                else
                    client.Dispose();
            }
            catch (Exception e) when (e is SocketException or OperationCanceledException)
            {
                // The client has disconnected, the process is out of file descriptors, or the node is stopping.
                await Task.Delay(RetryDelay, time, stopping).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            }
        }

        listener.Dispose();
        await Task.WhenAll(connections).ConfigureAwait(false);
    }

    private async Task ServeAsync(Socket client)
    {
        try
        {
            using PeerSocket socket = new(client);
            await serve(socket).ConfigureAwait(false);
        }
        catch (Exception e)
        {
            client.Dispose();
            log.RecordFailure(null, isOutgoing: false, "an unknown address", "could not be served: " + e.Message);
        }
    }
}
