using Regatta.Core;

namespace Regatta.Replication.Freshness;

/// <summary>
/// States that all writes to a table that the leader site committed before a given time are included in a given revision. Nodes calculate
/// the staleness of reads from it.
/// </summary>
/// <param name="Chain">The chain hash (running hash of the table's history) at that revision.</param>
/// <param name="Timestamp">That time, as a timestamp of this node's clock.</param>
public readonly record struct FreshnessWatermark(long Revision, ChainHash Chain, long Timestamp)
{
    /// <summary>The watermark of this node's own state, which contains everything committed before <paramref name="timestamp"/>.</summary>
    /// <exception cref="ObjectDisposedException">The table is being closed.</exception>
    /// <returns>Null: the state has just changed and the changelog was compacted. Try again.</returns>
    public static FreshnessWatermark? Of(ITableReader reader, long timestamp)
    {
        ArgumentNullException.ThrowIfNull(reader);
        long revision = reader.Revision;
        ChainRead chain = reader.ReadChain(revision);
        return chain.Found ? new FreshnessWatermark(revision, chain.Chain, timestamp) : null;
    }
}
