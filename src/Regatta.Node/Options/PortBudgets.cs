using Regatta.Api.Transport;

namespace Regatta.Node.Options;

/// <summary>Divides a node's memory and file descriptors among its listening ports. See docs/design/limits.md#connections.</summary>
internal sealed class PortBudgets(NodeOptions options)
{
    // What a connection with two streams takes, as tests/bench/watchers measures it: of the heap, and in all, with the native part of TLS.
    private const long HeapBytesPerConnection = 64 << 10;
    private const long TotalBytesPerConnection = 112 << 10;

    // The part of the heap's limit that a node needs without any client.
    private const long FixedBytes = 96 << 20;

    // A connection of another site also holds batches of changes.
    private const long HeapBytesPerSiteConnection = 1 << 20;

    /// <summary>The limits that api.address and etcd.listen share.</summary>
    public ListenerLimits Clients => CreateLimits(options.CallBytes, ClientConnectionLimit);

    /// <summary>The HTTP port has its own memory for calls, but its connections count toward the limit of the other client ports.</summary>
    public ListenerLimits Http => CreateLimits(options.CallBytes / 4, ClientConnectionLimit);

    /// <summary>The replication port has its own limits, so that clients cannot starve replication.</summary>
    public ListenerLimits Replication =>
        CreateLimits(options.CallBytes / 2, GetConnectionLimit(ReplicationFiles, options.HeapBytes / HeapBytesPerSiteConnection));

    private long ClientConnectionLimit
    {
        get
        {
            long totalBytes = Math.Max(options.HeapBytes - FixedBytes, options.HeapBytes / 4);
            long sockets = Math.Min(options.HeapBytes / 2 / HeapBytesPerConnection, totalBytes / TotalBytesPerConnection);
            return GetConnectionLimit(options.OpenFiles.MaxConnections - ReplicationFiles, ConnectionLimiter.GetLimitForSockets(sockets));
        }
    }

    private long ReplicationFiles => Math.Min(options.OpenFiles.MaxConnections / 4, options.OpenFiles.MaxFiles / 16);

    /// <summary>A configured limit may exceed the memory, but not the files: RocksDB needs the others.</summary>
    private long GetConnectionLimit(long files, long limitForMemory)
    {
        long wanted = options.ApiMaxConcurrentConnections > 0 ? options.ApiMaxConcurrentConnections : limitForMemory;
        return Math.Min(wanted, ConnectionLimiter.GetLimitForSockets(files));
    }

    private ListenerLimits CreateLimits(long bytes, long connections) =>
        ListenerLimits.FromResources(bytes, connections, options.ApiMaxConcurrentStreams, options.MaxRequestBytes);
}
