using System.Net;
using System.Net.Sockets;

namespace Regatta.Cli.Dev;

/// <summary>A TCP server on a port of 127.0.0.1 that the system chooses.</summary>
internal sealed class LoopbackListener : IDisposable
{
    private readonly TcpListener _listener = new(IPAddress.Loopback, 0);

    public LoopbackListener() => _listener.Start();

    public int Port => ((IPEndPoint)_listener.LocalEndpoint).Port;

    /// <summary>Serves connections concurrently until it is cancelled, then waits for them to end.</summary>
    /// <param name="serve">Handles one connection, which is closed afterwards. A network error ends only that connection.</param>
    public async Task ServeAsync(Func<Stream, CancellationToken, Task> serve, CancellationToken stop)
    {
        List<Task> connections = [];
        try
        {
            while (true)
            {
                connections.Add(ServeAsync(await _listener.AcceptSocketAsync(stop), serve, stop));
                connections.RemoveAll(static connection => connection.IsCompletedSuccessfully);
            }
        }
        catch (OperationCanceledException) when (stop.IsCancellationRequested)
        {
            await Task.WhenAll(connections);
        }
    }

    public void Dispose() => _listener.Dispose();

    private static async Task ServeAsync(Socket socket, Func<Stream, CancellationToken, Task> serve, CancellationToken stop)
    {
        await using NetworkStream stream = new(socket, ownsSocket: true);
        try
        {
            socket.NoDelay = true;
            await serve(stream, stop);
        }
        catch (Exception e) when (e is IOException or SocketException or OperationCanceledException)
        {
            // No handling is needed: the client sees its connection close.
        }
    }
}
