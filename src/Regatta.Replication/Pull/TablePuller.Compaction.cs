using Regatta.Core;

namespace Regatta.Replication.Pull;

// A compaction takes no revision, and the leader site may report it only once. So it is retried here, while changes keep flowing.
public sealed partial class TablePuller
{
    // Not CancelAsync, which would continue on the thread pool: a simulation has one thread.
    private static void CancelNow(CancellationTokenSource ending) => ending.Cancel();

    /// <summary>Compacts the table as soon as it has the revision, and all nodes of this site know the command.</summary>
    private async Task CompactAsync(Task earlier, long revision, CancellationToken ending)
    {
        await earlier.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        CompactCommand compact = new(revision);
        while (IsPending())
        {
            // Asks again after the revision: applying a retraction compacts a ring.
            if (revision <= group.Reader.Revision && IsPending())
                await group.ProposeAsync(compact, ending).ConfigureAwait(false);
            if (IsPending())
                await PauseAsync(options.PollInterval, ending).ConfigureAwait(false);
        }

        bool IsPending() => group.Reader.Compacted < revision && !ending.IsCancellationRequested;
    }
}
