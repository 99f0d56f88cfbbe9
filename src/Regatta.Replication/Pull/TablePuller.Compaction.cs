using Regatta.Core;

namespace Regatta.Replication.Pull;

// Replicates compactions. A compaction has no revision of its own, and the leader site might report it only once, so the puller retries it
// in the background while changes keep flowing.
public sealed partial class TablePuller
{
    // Avoids CancelAsync, which continues on the thread pool. Simulation tests must stay on one thread.
    private static void CancelNow(CancellationTokenSource ending) => ending.Cancel();

    /// <summary>
    /// Compacts the table to the given revision. Retries until the table has reached that revision and all nodes of this site support the
    /// compact command.
    /// </summary>
    private async Task CompactAsync(Task earlier, long revision, CancellationToken ending)
    {
        await earlier.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        CompactCommand compact = new(revision);
        while (IsPending())
        {
            // Check IsPending again after reading the revision. A release abort might have been applied since the last check, and that
            // compacts the table too.
            if (revision <= group.Reader.Revision && IsPending())
                await group.ProposeAsync(compact, ending).ConfigureAwait(false);
            if (IsPending())
                await PauseAsync(options.PollInterval, ending).ConfigureAwait(false);
        }

        bool IsPending() => group.Reader.Compacted < revision && !ending.IsCancellationRequested;
    }
}
