namespace Regatta.Replication.Pull;

/// <summary>Batching, retry and polling options for pulling changes from the leader site.</summary>
public sealed record PullOptions
{
    /// <summary>
    /// Approximate bytes of one table's commands that may wait while a batch is being committed. They form the next batch.
    /// </summary>
    public long WindowBytes { get; init; } = 1 << 20;

    /// <summary>Bytes of a ring's commands that may wait for a retraction. A site that lags by more fetches a snapshot.</summary>
    public long HeldBytes { get; init; } = 4 << 20;

    /// <summary>The first delay after a failure. Each further one is doubled, with up to half of it removed at random.</summary>
    public TimeSpan FirstWait { get; init; } = TimeSpan.FromMilliseconds(100);

    public TimeSpan LongestWait { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>How often a leader site that ends its streams, like Go Regatta, is polled, and a compaction is retried.</summary>
    public TimeSpan PollInterval { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>Maximum number of consecutive revisions that the leader site may skip. They are filled with empty commands.</summary>
    public int LargestGap { get; init; } = 100_000;
}
