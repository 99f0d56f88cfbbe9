using Regatta.Core;

namespace Regatta.Replication.Pull;

// Repeats the leader site's compactions at this site. A compaction is not a change with its own revision, and the leader site might report
// it only once. The puller therefore retries it in the background until it succeeds, and keeps replicating meanwhile.
public sealed partial class TablePuller
{
    // Avoids CancelAsync, which continues on the thread pool. Simulation tests must stay on one thread.
    private static void CancelNow(CancellationTokenSource source) => source.Cancel();

    /// <summary>Retries until the table has reached the revision and all nodes of this site support the compact command.</summary>
    private async Task CompactAsync(Task previous, long revision, CancellationToken cancellationToken)
    {
        await previous.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        CompactCommand compact = new(revision);
        while (IsPending())
        {
            // Check IsPending again after reading the revision, to avoid a redundant proposal. The table might have just reached this
            // revision by reverting an aborted release, which also compacts it.
            if (revision <= group.Reader.Revision && IsPending())
                await group.ProposeAsync(compact, cancellationToken).ConfigureAwait(false);
            if (IsPending())
                await DelayAsync(options.PollInterval, cancellationToken).ConfigureAwait(false);
        }

        bool IsPending() => group.Reader.CompactRevision < revision && !cancellationToken.IsCancellationRequested;
    }
}
