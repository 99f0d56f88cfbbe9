namespace Regatta.RaftLog.Engines;

/// <summary>Batching limits, timeouts and flush thresholds of a table's Raft group; the same for all groups of a node.</summary>
public sealed record GroupOptions
{
    /// <summary>The Raft implementation to use. Must be the same on all nodes of a site.</summary>
    public ConsensusEngine Engine { get; init; } = ConsensusEngine.Raft;

    /// <summary>
    /// The approximate maximum size of the commands batched into one log entry, in bytes. A lower limit needs more syncs under load, while
    /// a higher one makes all callers wait for one large message. A command that exceeds the limit gets its own entry.
    /// </summary>
    public int MaxEntryBytes { get; init; } = 1 << 20;

    /// <summary>Maximum number of commands in an entry.</summary>
    public int MaxEntryCommands { get; init; } = 4096;

    /// <summary>
    /// The maximum number of pending writes per table, including those already proposed. Further writes fail immediately with "overloaded".
    /// </summary>
    public int MaxPendingWrites { get; init; } = 16_384;

    /// <summary>The maximum total size of the writes that are waiting for one table, in bytes.</summary>
    public long MaxPendingBytes { get; init; } = 64L << 20;

    /// <summary>
    /// The approximate maximum size, in bytes, of the entries that are applied to a table in one atomic write. Those entries become visible
    /// to readers together.
    /// </summary>
    public long MaxApplyBatchBytes { get; init; } = 4L << 20;

    /// <summary>The minimum election timeout. The sole member of a group becomes leader without waiting for it.</summary>
    public TimeSpan ElectionTimeout { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>
    /// The maximum election timeout. Each member picks a random timeout up to this value, so that members rarely start elections at the
    /// same time.
    /// </summary>
    public TimeSpan MaxElectionTimeout { get; init; } = TimeSpan.FromSeconds(1.5);

    /// <summary>Heartbeat interval. Must be below half of <see cref="ElectionTimeout"/>.</summary>
    public TimeSpan HeartbeatInterval { get; init; } = TimeSpan.FromMilliseconds(200);

    /// <summary>
    /// How often an idle leader sends a real AppendEntries to all followers instead of a cheap heartbeat, to check that replication still
    /// works. If replication is stuck, the leader stops sending heartbeats after one election timeout. Used only by the DotNext engine.
    /// </summary>
    public TimeSpan IdleAppendInterval => 5 * ElectionTimeout;

    /// <summary>Timeout of a vote request.</summary>
    public TimeSpan VoteTimeout { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>
    /// The timeout for one AppendEntries of up to 4 MiB, including the follower's sync. A follower that exceeds it counts as unavailable.
    /// Must be below <see cref="ReplicationStallTimeout"/>.
    /// </summary>
    public TimeSpan AppendTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// The time limit for the target of a leadership transfer to win its election. A transfer delays writes by roughly this long at most.
    /// </summary>
    public TimeSpan TransferCampaignTimeout { get; init; } = TimeSpan.FromSeconds(1.5);

    /// <summary>How long a request waits for a leader before it fails.</summary>
    public TimeSpan LeaderWaitTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>How long a linearizable read waits for the leadership to be confirmed (the read barrier) before it fails.</summary>
    public TimeSpan ReadBarrierTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// How long a leader may stall. A leader is stalled if it has synced entries to commit, but neither commits them nor sends
    /// AppendEntries. After this time, the group is reported as broken and the waiting callers get an error. Used only by the DotNext
    /// engine.
    /// </summary>
    public TimeSpan ReplicationStallTimeout { get; init; } = TimeSpan.FromSeconds(10);

    /// <summary>
    /// A table is flushed to disk when the log entries written since its last flush reach this size, in bytes. This limits the size of the
    /// log, and how much of it must be replayed after a crash.
    /// </summary>
    public long FlushThresholdBytes { get; init; } = 64L << 20;

    /// <summary>
    /// The longest time that a table's writes stay unflushed, however few they are. Only flushed entries can be compacted, so without this
    /// limit an idle table would keep its log forever.
    /// </summary>
    public TimeSpan MaxUnflushedAge { get; init; } = TimeSpan.FromMinutes(5);

    /// <summary>
    /// How many bytes of log to keep after the entries have been flushed to the table, so that a lagging follower can catch up without a
    /// snapshot. Ignored on single-node sites.
    /// </summary>
    public long RetainedLogBytes { get; init; }
}
