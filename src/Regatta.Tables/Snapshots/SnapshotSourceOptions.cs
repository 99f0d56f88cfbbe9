namespace Regatta.Tables.Snapshots;

/// <summary>Options for serving snapshots: reuse, idle timeout, and limits on their number and bandwidth.</summary>
internal sealed record SnapshotSourceOptions
{
    /// <summary>A snapshot up to this age is reused for the next request; an older one only if no further one may be created.</summary>
    public TimeSpan ShareAge { get; init; } = TimeSpan.FromSeconds(30);

    /// <summary>Unread snapshots are deleted after this time, because their files use disk space.</summary>
    public TimeSpan IdleTimeout { get; init; } = TimeSpan.FromSeconds(60);

    /// <summary>Maximum number of snapshots of all groups, for the other nodes of this site. Other sites get as many.</summary>
    public int MaxOpen { get; init; } = 3;

    /// <summary>The same for backups.</summary>
    public int MaxOpenForBackups { get; init; } = 32;

    /// <summary>How long a request of another site waits for its turn. Below <see cref="SnapshotFetchOptions.CallTimeout"/>.</summary>
    public TimeSpan QueueTimeout { get; init; } = TimeSpan.FromSeconds(30);

    /// <summary>Bytes of files per second over all snapshots; 0: unlimited.</summary>
    public long BytesPerSecond { get; init; }
}
