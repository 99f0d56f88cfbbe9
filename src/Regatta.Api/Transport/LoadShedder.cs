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
    private const long MinTotalReservedBytesToShed = 8 * CallMemoryTracker.MinChargeBytes;

    private readonly ConcurrentQueue<ClientConnections> _portLimiters = new();
    private readonly ILogger _logger;

    public LoadShedder(ILogger<LoadShedder> logger)
    {
        _logger = logger;
        Heap = new HeapMonitor(CloseHeaviestConnections);
    }

    public HeapMonitor Heap { get; }

    public void Add(ClientConnections port) => _portLimiters.Enqueue(port);

    /// <summary>Closes the fewest connections that together hold half of the memory that calls have reserved.</summary>
    private void CloseHeaviestConnections()
    {
        (ClientConnection Connection, long Bytes)[] busiest =
        [
            .. _portLimiters.SelectMany(static port => port.OpenConnections).Where(static connection => !connection.IsAborted)
                .Select(static entry => (entry, entry.CallBytes)).OrderByDescending(static entry => entry.CallBytes),
        ];
        long total = busiest.Sum(static entry => entry.Bytes);
        if (total < MinTotalReservedBytesToShed)
            return;
        int closedCount = 0;
        for (long freedBytes = 0; freedBytes < total / 2; freedBytes += busiest[closedCount++].Bytes)
            busiest[closedCount].Connection.Abort("it was among the busiest while the node's heap was nearly full");
        LogShed(closedCount, busiest[0].Connection.RemoteAddress);
    }

    [LoggerMessage(
        LogLevel.Warning,
        "Connections closed because the heap is nearly full: {Closed}. The busiest was from {Remote}. "
        + "If this load is expected, give the node more memory.")]
    private partial void LogShed(int closed, string remote);
}
