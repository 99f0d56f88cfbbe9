using Regatta.Core;
using Regatta.Transport;

namespace Regatta.Tables.Histories;

/// <summary>
/// Finds the first revision at which two nodes' copies of a table diverge. Each revision has a hash of all changes up to it, so a binary
/// search over the hashes that both nodes still have is enough.
/// </summary>
internal static class HistoryFork
{
    /// <summary>Finds the revision at which this node's copy of the table diverges from another node's.</summary>
    /// <param name="own">This node's copy of the table, which must not change during the search.</param>
    /// <param name="other">The node whose copy differs from this node's.</param>
    /// <returns>The first revision that is known to differ. If no difference is found, this node's revision plus 1.</returns>
    /// <exception cref="IOException">The other node cannot be reached.</exception>
    /// <exception cref="OperationCanceledException">The other node did not answer in time.</exception>
    public static async Task<long> FindAsync(ITableReader own, long group, IPeer other, CancellationToken cancellationToken)
    {
        // Invariant: same < first differing revision <= different.
        long same = 0;
        long different = own.Revision + 1;
        while (different - same > 1)
        {
            long middle = same + ((different - same) / 2);
            ChainRead read = own.ReadChain(middle);
            HistoryVerdict verdict = read.Found
                ? HistoryPoint.DecodeVerdict(await other
                    .CallAsync(group, PeerMethod.Compare, new HistoryPoint(0, 0, middle, read.Chain).Encode(), cancellationToken)
                    .ConfigureAwait(false))
                : HistoryVerdict.Unknown;
            if (verdict == HistoryVerdict.Different)
                different = middle;
            else
                same = middle;
        }

        return different;
    }
}
