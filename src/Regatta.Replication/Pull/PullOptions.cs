namespace Regatta.Replication.Pull;

/// <summary>Batching, retry and polling options for pulling changes from the leader site.</summary>
public sealed record PullOptions
{
    /// <summary>
    /// Roughly how many bytes of commands to buffer per table while a batch is being committed. The buffered commands become the next
    /// batch.
    /// </summary>
    public long WindowBytes { get; init; } = 1 << 20;

    /// <summary>
    /// Maximum bytes of changes to buffer so that an aborted release and the change that reverts it can be applied together. A site that
    /// would need more fetches a snapshot instead.
    /// </summary>
    public long HeldBytes { get; init; } = 4 << 20;

    /// <summary>
    /// The retry delay after the first failure. It doubles with each further failure, and is randomly shortened by up to half.
    /// </summary>
    public TimeSpan FirstWait { get; init; } = TimeSpan.FromMilliseconds(100);

    public TimeSpan LongestWait { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// The interval for polling a leader site that does not keep streams open (Go Regatta), and for retrying a compaction.
    /// </summary>
    public TimeSpan PollInterval { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>Maximum number of consecutive revisions that the leader site may skip. They are filled with empty commands.</summary>
    public int LargestGap { get; init; } = 100_000;
}
