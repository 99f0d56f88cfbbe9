using Regatta.Core;
using Regatta.Transport;

namespace Regatta.Tables.Histories;

/// <summary>
/// Each revision has a hash of all changes up to it, so a binary search over the hashes that both nodes still have is enough.
/// </summary>
internal static class DivergencePointFinder
{
    /// <param name="localTable">This node's copy of the table, which must not change during the search.</param>
    /// <returns>The first revision that is known to differ. If no difference is found, this node's revision plus 1.</returns>
    /// <exception cref="IOException">The other node cannot be reached.</exception>
    /// <exception cref="OperationCanceledException">The other node did not answer in time.</exception>
    public static async Task<long> FindAsync(ITableReader localTable, long group, IPeer peer, CancellationToken cancellationToken)
    {
        // Invariant: lastSame < first differing revision <= firstDifferent.
        long lastSame = 0;
        long firstDifferent = localTable.Revision + 1;
        while (firstDifferent - lastSame > 1)
        {
            long middle = lastSame + ((firstDifferent - lastSame) / 2);
            ChainHashLookup read = localTable.ReadChainHash(middle);
            HistoryVerdict verdict = HistoryVerdict.Unknown;
            if (read.Found)
            {
                HistoryPoint point = new(0, 0, middle, read.Chain);
                ReadOnlyMemory<byte> reply =
                    await peer.CallAsync(group, PeerMethod.Compare, point.Encode(), cancellationToken).ConfigureAwait(false);
                verdict = HistoryPoint.DecodeVerdict(reply);
            }

            if (verdict == HistoryVerdict.Different)
                firstDifferent = middle;
            else
                lastSame = middle;
        }

        return firstDifferent;
    }
}
