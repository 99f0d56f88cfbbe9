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
    public int EntryBytes { get; init; } = 1 << 20;

    /// <summary>Maximum number of commands in an entry.</summary>
    public int EntryCommands { get; init; } = 4096;

    /// <summary>
    /// The maximum number of pending writes per table, including those already proposed. Further writes fail immediately with "overloaded".
    /// </summary>
    public int MaxWaiting { get; init; } = 16_384;

    /// <summary>The maximum total size of the writes that are waiting for one table, in bytes.</summary>
    public long MaxWaitingBytes { get; init; } = 64L << 20;

    /// <summary>About this many bytes of entries are applied as one atomic write; readers see them together.</summary>
    public long ApplyBytes { get; init; } = 4L << 20;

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
    /// How often an idle leader verifies replication with a full AppendEntries broadcast instead of a cheap heartbeat. If replication is
    /// stuck, the leader stops sending heartbeats after one election timeout.
    /// </summary>
    public TimeSpan BroadcastInterval => 5 * ElectionTimeout;

    /// <summary>Timeout of a vote request.</summary>
    public TimeSpan VoteTimeout { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>
    /// The timeout for one AppendEntries of up to 4 MiB, including the follower's sync. A follower that exceeds it counts as unavailable.
    /// Must be below <see cref="StallTimeout"/>.
    /// </summary>
    public TimeSpan AppendTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// How long the target of a leadership transfer has to win its election. Roughly the longest time that a transfer delays writes.
    /// </summary>
    public TimeSpan CampaignTimeout { get; init; } = TimeSpan.FromSeconds(1.5);

    /// <summary>How long a request waits for a leader before it fails.</summary>
    public TimeSpan LeaderTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>Time after which a read barrier without an answer fails.</summary>
    public TimeSpan BarrierTimeout { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// A leader that commits nothing for this long although its log is synced is reported as broken, and its callers get an error.
    /// </summary>
    public TimeSpan StallTimeout { get; init; } = TimeSpan.FromSeconds(10);

    /// <summary>
    /// Flushes a table when this many bytes of its log are not flushed. Limits the log's size and the replay after a crash.
    /// </summary>
    public long FlushBytes { get; init; } = 64L << 20;

    /// <summary>
    /// Flushes a table after this time even if it has few writes; otherwise the log of an idle table could never be compacted.
    /// </summary>
    public TimeSpan FlushInterval { get; init; } = TimeSpan.FromMinutes(5);

    /// <summary>
    /// Bytes of flushed entries to keep in the log, so that followers that lag need no snapshot. A site of one node keeps none.
    /// </summary>
    public long RetainedLogBytes { get; init; }
}
