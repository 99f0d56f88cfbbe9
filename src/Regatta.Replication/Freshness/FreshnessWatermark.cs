using Regatta.Core;

namespace Regatta.Replication.Freshness;

/// <summary>
/// States that all writes to a table that the leader site committed before a given time are included in a given revision. Nodes calculate
/// the staleness of reads from it.
/// </summary>
/// <param name="Chain">The chain hash (running hash of the table's history) at that revision.</param>
/// <param name="Timestamp">The time before which all commits are included, as a timestamp of this node's clock.</param>
public readonly record struct FreshnessWatermark(long Revision, ChainHash Chain, long Timestamp)
{
    /// <summary>The watermark of this node's own state, which contains everything committed before <paramref name="timestamp"/>.</summary>
    /// <returns>Null: the state has just changed and the changelog was compacted or closed. Try again.</returns>
    public static FreshnessWatermark? Of(ITableReader reader, long timestamp)
    {
        ArgumentNullException.ThrowIfNull(reader);
        long revision = reader.Revision;
        return ChainAt(reader, revision) is { } chain ? new FreshnessWatermark(revision, chain, timestamp) : null;
    }

    /// <summary>Whether a table that has reached this revision is proven to have the same history.</summary>
    internal bool IsIn(ITableReader reader) => ChainAt(reader, Revision) == Chain;

    // Returning null is safe: a watermark without a hash is ignored, which can only overestimate the table's staleness.
    private static ChainHash? ChainAt(ITableReader reader, long revision)
    {
        try
        {
            return reader.ReadChain(revision) is { Found: true } read ? read.Chain : null;
        }
        catch (TableClosedException)
        {
            return null;
        }
    }
}
