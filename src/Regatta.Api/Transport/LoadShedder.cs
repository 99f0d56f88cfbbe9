using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Platform;

namespace Regatta.Api.Transport;

/// <summary>
/// Closes a node's busiest connections when its heap is nearly full. This covers what the budgets cannot: several of them filled at once,
/// and memory that a handler keeps without reserving it. Thread-safe.
/// </summary>
internal sealed partial class LoadShedder
{
    // Calls that have reserved less than this together are not what fills the heap.
    private const long MinBytes = 8 * CallMemory.Least;

    private readonly ConcurrentQueue<ClientConnections> _ports = new();
    private readonly ILogger _logger;

    public LoadShedder(ILogger<LoadShedder> logger)
    {
        _logger = logger;
        Heap = new HeapMonitor(Shed);
    }

    public HeapMonitor Heap { get; }

    public void Add(ClientConnections port) => _ports.Enqueue(port);

    /// <summary>Closes the fewest connections that together hold half of the memory that calls have reserved.</summary>
    private void Shed()
    {
        (ClientConnection Connection, long Bytes)[] busiest =
        [
            .. _ports.SelectMany(static port => port.Open).Where(static one => !one.IsAborted)
                .Select(static one => (one, one.Held)).OrderByDescending(static one => one.Held),
        ];
        long total = busiest.Sum(static one => one.Bytes);
        if (total < MinBytes)
            return;
        int closed = 0;
        for (long freed = 0; freed < total / 2; freed += busiest[closed++].Bytes)
            busiest[closed].Connection.Abort("it was among the busiest while the node's heap was nearly full");
        LogShed(closed, busiest[0].Connection.Remote);
    }

    [LoggerMessage(
        LogLevel.Warning,
        "Connections closed because the heap is nearly full: {Closed}. The busiest was from {Remote}. "
        + "If this load is expected, give the node more memory.")]
    private partial void LogShed(int closed, string remote);
}
