namespace Regatta.Tables.Snapshots;

/// <summary>Options for fetching snapshots.</summary>
internal sealed record SnapshotFetchOptions
{
    /// <summary>Bytes of one read; 1 to <see cref="SnapshotReadRequest.MaxCount"/>.</summary>
    public int ChunkBytes { get; init; } = SnapshotReadRequest.MaxCount;

    /// <summary>Maximum concurrent reads, to hide the round trip. They are repeated after a broken connection.</summary>
    public int ReadsInFlight { get; init; } = 4;

    /// <summary>
    /// Timeout of a call. The other node may be limiting its rate, or still creating the snapshot; the next request then joins in.
    /// </summary>
    public TimeSpan CallTimeout { get; init; } = TimeSpan.FromSeconds(60);

    /// <summary>How often a read with a damaged reply, or a file with a wrong hash, is repeated before the fetch fails.</summary>
    public int MaxRepeats { get; init; } = 3;

    /// <summary>Bytes that must stay free on the disk: a snapshot that does not leave them is not fetched.</summary>
    public long LeastFreeBytes { get; init; }

    /// <summary>How often a run may open another snapshot because the previous one was deleted.</summary>
    public int MaxOpens { get; init; } = 3;
}
