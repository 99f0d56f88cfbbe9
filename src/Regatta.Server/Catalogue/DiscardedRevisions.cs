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

    /// <inheritdoc cref="HistoryBreak.HasSkipped"/>
    public static bool? HasDiscarded(this ITableReader table, long revision) => table.Break.HasSkipped(revision, table);
}
