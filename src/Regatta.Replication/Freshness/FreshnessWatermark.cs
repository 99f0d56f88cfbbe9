using Regatta.Core;

namespace Regatta.Replication.Freshness;

/// <summary>
/// A guarantee that a revision of a table includes every write that the leader site committed before a given time. Nodes use it to
/// calculate the staleness of reads.
/// </summary>
/// <param name="Chain">The chain hash (running hash of the table's history) at that revision.</param>
/// <param name="Timestamp">The time before which all commits are included, as a timestamp of this node's clock.</param>
public readonly record struct FreshnessWatermark(long Revision, ChainHash Chain, long Timestamp)
{
    /// <summary>
    /// Creates a watermark at the table's current revision on this node. The table must contain every write committed before
    /// <paramref name="timestamp"/>.
    /// </summary>
    /// <returns>Null if the changelog was compacted or closed during the call. The caller should try again.</returns>
    public static FreshnessWatermark? TryCreate(ITableReader reader, long timestamp)
    {
        ArgumentNullException.ThrowIfNull(reader);
        long revision = reader.Revision;
        return ChainHashAt(reader, revision) is { } chain ? new FreshnessWatermark(revision, chain, timestamp) : null;
    }

    /// <summary>
    /// Whether the given table contains this watermark's revision with the same history hash. Returns false if the table's hash at that
    /// revision cannot be read.
    /// </summary>
    internal bool IsInHistory(ITableReader reader) => ChainHashAt(reader, Revision) == Chain;

    // Returns the hash of the table's history at the given revision, or null if it cannot be read. Callers then ignore the watermark. That
    // is safe, because it can only make the table appear more stale than it is.
    private static ChainHash? ChainHashAt(ITableReader reader, long revision)
    {
        try
        {
            return reader.ReadChainHash(revision) is { Found: true } read ? read.Chain : null;
        }
        catch (TableClosedException)
        {
            return null;
        }
    }
}
