using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>Finds out which revisions a table discarded or skipped in a recovery, such as a forced promotion. Thread-safe.</summary>
internal static class DiscardedRevisions
{
    /// <summary>
    /// Whether a history break might have skipped the revision. Also true if the changelog does not reach back far enough to tell.
    /// </summary>
    /// <exception cref="TableClosedException">The changelog is needed, and the table is closed.</exception>
    /// <remarks>
    /// All breaks are checked, because one recovery can cause several. The changelog is read only if the revision is older than the last
    /// two breaks.
    /// </remarks>
    public static bool MayHaveDiscarded(this ITableReader table, long revision) => table.HasDiscarded(revision) != false;

    /// <summary>
    /// Whether a recovery discarded or skipped the revision. Null if the changelog does not reach back far enough to tell.
    /// </summary>
    public static bool? HasDiscarded(this ITableReader table, long revision)
    {
        HistoryBreak lastBreak = table.Break;
        if (lastBreak.Skips(revision) || !lastBreak.MaySkip(revision))
            return lastBreak.Skips(revision);

        // The chain hash covers the table's history, so it normally changes with every revision. But revisions that a history break skipped
        // share the break's hash. If the next revision has the same hash, this one was skipped.
        if (table.ReadChainHash(revision) is { Found: true } current && table.ReadChainHash(revision + 1) is { Found: true } next)
            return current.Chain == next.Chain;
        return null;
    }
}
