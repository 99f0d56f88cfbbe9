using Regatta.Core;
using Regatta.Transport;

namespace Regatta.Tables.Histories;

/// <summary>
/// Finds the first revision at which two nodes' copies of a table diverge. Each revision has a hash of all changes up to it, so a binary
/// search over the hashes that both nodes still have is enough.
/// </summary>
internal static class DivergencePointFinder
{
    /// <summary>Finds the revision at which this node's copy of the table diverges from another node's.</summary>
    /// <param name="localTable">This node's copy of the table, which must not change during the search.</param>
    /// <param name="peer">The node whose copy differs from this node's.</param>
    /// <returns>The first revision that is known to differ. If no difference is found, this node's revision plus 1.</returns>
    /// <exception cref="IOException">The other node cannot be reached.</exception>
    /// <exception cref="OperationCanceledException">The other node did not answer in time.</exception>
    public static async Task<long> FindAsync(ITableReader localTable, long group, IPeer peer, CancellationToken cancellationToken)
    {
        // Invariant: same < first differing revision <= different.
        long lastSame = 0;
        long firstDifferent = localTable.Revision + 1;
        while (firstDifferent - lastSame > 1)
        {
            long middle = lastSame + ((firstDifferent - lastSame) / 2);
            ChainHashLookup read = localTable.ReadChainHash(middle);
            HistoryVerdict verdict = read.Found
                ? HistoryPoint.DecodeVerdict(await peer
                    .CallAsync(group, PeerMethod.Compare, new HistoryPoint(0, 0, middle, read.Chain).Encode(), cancellationToken)
                    .ConfigureAwait(false))
                : HistoryVerdict.Unknown;
            if (verdict == HistoryVerdict.Different)
                firstDifferent = middle;
            else
                lastSame = middle;
        }

        return firstDifferent;
    }
}
