using System.Diagnostics.Metrics;

namespace Regatta.Transport;

internal static class TransportMetrics
{
    private static readonly Meter Meter = new("Regatta");

    public static readonly Counter<long> PeerConnections =
        Meter.CreateCounter<long>("regatta.raft.peer.connections", "{connection}", "Connections established to other nodes in the site");

    public static readonly Counter<long> PeerFrames =
        Meter.CreateCounter<long>("regatta.raft.peer.frames", "{frame}", "Frames sent to other nodes in the site");

    public static readonly Counter<long> PeerFlushes =
        Meter.CreateCounter<long>(
            "regatta.raft.peer.flushes", "{flush}", "Socket writes to other nodes in the site, each carrying many frames");

    public static readonly Counter<long> PeerBytes =
        Meter.CreateCounter<long>("regatta.raft.peer.bytes", "By", "Bytes sent to other nodes in the site");

    public static readonly Counter<long> PeerCallsFailed =
        Meter.CreateCounter<long>("regatta.raft.peer.calls.failed", "{call}", "Failed calls to other nodes in the site");
}
