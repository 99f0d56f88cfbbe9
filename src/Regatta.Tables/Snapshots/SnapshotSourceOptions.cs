namespace Regatta.Tables.Snapshots;

/// <summary>Options for serving snapshots: reuse, idle timeout, and limits on their number and bandwidth.</summary>
internal sealed record SnapshotSourceOptions
{
    /// <summary>
    /// A snapshot up to this age is reused for new requests. An older one is reused only if the limit on open snapshots is reached.
    /// </summary>
    public TimeSpan MaxReuseAge { get; init; } = TimeSpan.FromSeconds(30);

    /// <summary>How long a snapshot can go without being read before it is deleted to free disk space.</summary>
    public TimeSpan IdleTimeout { get; init; } = TimeSpan.FromSeconds(60);

    /// <summary>
    /// The maximum number of snapshots, across all groups, that are open for nodes of this site. Other sites share a separate limit of the
    /// same size, which counts a snapshot only for <see cref="SlowDownloadThreshold"/>. It also limits their snapshots of any one table.
    /// </summary>
    public int MaxOpenSnapshots { get; init; } = 3;

    /// <summary>
    /// How long a snapshot for other sites makes the next table wait. Then it counts as slow: it stays open, but the next turn begins.
    /// </summary>
    public TimeSpan SlowDownloadThreshold { get; init; } = TimeSpan.FromSeconds(60);

    /// <summary>
    /// With less free disk space, slow snapshots are deleted, because they keep files that their tables have replaced. Their readers
    /// continue with the unchanged files of a new snapshot.
    /// </summary>
    public long MinFreeBytes { get; init; }

    /// <summary>The maximum number of snapshots, across all groups, that are open for backups.</summary>
    public int MaxOpenForBackups { get; init; } = 32;

    /// <summary>
    /// How long another site's request waits in the queue for a snapshot. Must be below <see cref="SnapshotFetchOptions.CallTimeout"/>.
    /// </summary>
    public TimeSpan QueueTimeout { get; init; } = TimeSpan.FromSeconds(30);

    /// <summary>The limit on the total rate at which snapshots are sent, or 0 for no limit.</summary>
    public long BytesPerSecond { get; init; }
}
