namespace Regatta.Tables.Snapshots;

/// <summary>Options for fetching snapshots.</summary>
internal sealed record SnapshotFetchOptions
{
    /// <summary>Bytes of one read; 1 to <see cref="SnapshotReadRequest.MaxCount"/>.</summary>
    public int ChunkBytes { get; init; } = SnapshotReadRequest.MaxCount;

    /// <summary>
    /// The maximum number of concurrent reads, which hide the round-trip time. Reads in flight must be repeated if the connection breaks.
    /// </summary>
    public int ReadsInFlight { get; init; } = 4;

    /// <summary>
    /// The timeout of one RPC. The serving node can be slow because it limits its rate or is still creating the snapshot; a retry then
    /// waits for that same snapshot.
    /// </summary>
    public TimeSpan CallTimeout { get; init; } = TimeSpan.FromSeconds(60);

    /// <summary>How often a read with a damaged reply, or a file with a wrong hash, is repeated before the fetch fails.</summary>
    public int MaxRepeats { get; init; } = 3;

    /// <summary>The number of bytes that must stay free on the disk. A snapshot that would leave less is not fetched.</summary>
    public long LeastFreeBytes { get; init; }

    /// <summary>How often a run may open another snapshot because the previous one was deleted.</summary>
    public int MaxOpens { get; init; } = 3;
}
