using Regatta.Raft.Core;

namespace Regatta.Raft.Loop;

/// <summary>Timeouts and flow control limits of the <c>ConsensusLoop</c>, common to all Raft groups of a node.</summary>
public sealed record ConsensusLoopOptions
{
    /// <summary>
    /// The minimum election timeout. Followers give up on a leader that is silent for this long. A leader considers its quorum lost if no
    /// majority answers for this long, and steps down after a second such timeout.
    /// </summary>
    public required TimeSpan ElectionTimeout { get; init; }

    /// <summary>
    /// The maximum election timeout. Each node picks a random timeout up to this value, so that nodes rarely start elections at the same
    /// time.
    /// </summary>
    public required TimeSpan MaxElectionTimeout { get; init; }

    /// <summary>The interval between heartbeats. One heartbeat per pair of nodes covers all groups.</summary>
    public required TimeSpan HeartbeatInterval { get; init; }

    /// <summary>
    /// The limit on bytes sent to one node and not yet acknowledged. Above this limit, the leader pauses sending entries to that node.
    /// Large entries pause sooner if the node is slow: see <see cref="LatencyWindow"/>.
    /// </summary>
    public long MaxBytesInFlight { get; init; } = 16 << 20;

    /// <summary>
    /// Given a term and an entry received from another node, copies the entry into the log's storage format. Returns null if the bytes are
    /// not a valid entry of that term. Called on any thread.
    /// </summary>
    public Func<long, ReadOnlyMemory<byte>, byte[]?> ToLogRecord { get; init; } = static (_, content) => content.ToArray();

    public FlowControlOptions FlowControl { get; init; } = new(MaxEntriesPerMessage: 256, MaxEntriesInFlight: 1024);
}
