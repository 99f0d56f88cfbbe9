namespace Regatta.Replication.Pull;

/// <summary>Batching, retry and polling options for pulling changes from the leader site.</summary>
public sealed record PullOptions
{
    /// <summary>
    /// Roughly how many bytes of commands to buffer per table while a batch is being committed. The buffered commands become the next
    /// batch.
    /// </summary>
    public long MaxBufferedBytes { get; init; } = 1 << 20;

    /// <summary>
    /// The maximum number of bytes to buffer for an aborted release. Its changes are held back until the revert arrives, so that readers
    /// never see them. If they exceed this limit, the site fetches a snapshot instead.
    /// </summary>
    public long MaxAbortedReleaseBytes { get; init; } = 4 << 20;

    /// <summary>
    /// How many keys one revision may delete, and how many leases a history break may mark. Large keys count several times. Each takes
    /// memory while the revision is applied, so the site fetches a snapshot instead of a larger revision.
    /// </summary>
    public long MaxKeysPerRevision { get; init; } = long.MaxValue;

    /// <summary>
    /// The retry delay after the first failure. It doubles with each further failure, and is randomly shortened by up to half.
    /// </summary>
    public TimeSpan MinBackoff { get; init; } = TimeSpan.FromMilliseconds(100);

    public TimeSpan MaxBackoff { get; init; } = TimeSpan.FromSeconds(5);

    /// <summary>
    /// How long to wait before reopening a replication stream that the leader site has closed. Go Regatta closes the stream whenever it has
    /// sent its newest change. This is also the delay between attempts to apply a replicated compaction.
    /// </summary>
    public TimeSpan PollInterval { get; init; } = TimeSpan.FromSeconds(1);

    /// <summary>
    /// How long a table serves its content before it fetches the history, and how often it asks whether the site wants that.
    /// </summary>
    public TimeSpan HistoryDelay { get; init; } = TimeSpan.FromSeconds(3);

    /// <summary>
    /// The largest gap in revision numbers to accept from the leader site. Each missing revision is filled with a no-op command.
    /// </summary>
    public int MaxNoOpFilledGap { get; init; } = 100_000;
}
