using Regatta.Core;

namespace Regatta.Server.Catalogue;

/// <summary>Tells which revisions a table has given up in recoveries. Thread-safe.</summary>
internal static class GivenUpRevisions
{
    /// <summary>
    /// Whether any history break has skipped the revision, or the changelog is too short to rule that out. The latest break is not
    /// enough: one recovery can make several. Reads the changelog only for revisions before the last two breaks.
    /// </summary>
    /// <exception cref="TableClosedException">The changelog is needed, and the table is closed.</exception>
    public static bool MayHaveGivenUp(this ITableReader table, long revision) => table.HasGivenUp(revision) != false;

    /// <summary>The same, but null if the changelog is too short to tell.</summary>
    public static bool? HasGivenUp(this ITableReader table, long revision)
    {
        HistoryBreak latest = table.Break;
        if (latest.Skips(revision) || !latest.MaySkip(revision))
            return latest.Skips(revision);

        // A skipped revision has the chain hash of its break, and so has the revision after it.
        return table.ReadChain(revision) is { Found: true } at && table.ReadChain(revision + 1) is { Found: true } next
            ? at.Chain == next.Chain
            : null;
    }
}
