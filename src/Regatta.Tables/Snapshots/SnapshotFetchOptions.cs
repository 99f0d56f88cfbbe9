namespace Regatta.Tables.Snapshots;

/// <summary>Options for fetching snapshots.</summary>
internal sealed record SnapshotFetchOptions
{
    /// <summary>The maximum number of bytes to request per read, from 1 to <see cref="SnapshotReadRequest.MaxReadBytes"/>.</summary>
    public int MaxChunkBytes { get; init; } = SnapshotReadRequest.MaxReadBytes;

    /// <summary>The maximum number of concurrent reads. Only small reads reach it, because their total size is limited too.</summary>
    public int MaxReadsInFlight { get; init; } = 16;

    /// <summary>
    /// Whether a <see cref="Transport.TransferWindow"/> sizes the reads. False if the delay of a read says nothing about a link.
    /// </summary>
    public bool UsesTransferWindow { get; init; } = true;

    /// <summary>
    /// How long to wait for the next reply. A reply can be slow if the serving node is rate-limited or is still creating the snapshot. A
    /// timeout does not abort the creation, so a retry waits for the same snapshot.
    /// </summary>
    public TimeSpan CallTimeout { get; init; } = TimeSpan.FromSeconds(60);

    /// <summary>How many times a damaged chunk or file is downloaded again before the fetch fails.</summary>
    public int MaxCorruptionRetries { get; init; } = 3;

    /// <summary>
    /// Given the bytes that are fetched already, returns the size of the largest snapshot that fits on the disk now. If null, a snapshot
    /// may use all free space.
    /// </summary>
    public Func<long, long>? GetSnapshotDiskBudget { get; init; }

    /// <summary>Names the disks that limit <see cref="GetSnapshotDiskBudget"/>, for error messages.</summary>
    public string DiskDescription { get; init; } = "this node's disk";

    /// <summary>Times the writes and syncs of the download, if set. No other fetch may use it meanwhile.</summary>
    public DiskOperationTimer? DiskTimer { get; init; }

    /// <summary>Whether to ask for a snapshot without history if the whole one does not fit.</summary>
    public bool AcceptsWithoutHistory { get; init; }

    /// <summary>Limits how many times a fetch starts over with a new snapshot because the serving node deleted the previous one.</summary>
    public int MaxFetchRestarts { get; init; } = 3;
}
