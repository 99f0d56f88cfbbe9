using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Sites;

/// <summary>
/// Completes a change of the leader site by writing a marker that starts the new epoch into each table. Also writes the history break that
/// a table needs after a forced promotion or after being recreated. Safe to repeat after a crash.
/// </summary>
/// <remarks>
/// In a planned handover the old leader site writes the markers. The new leader site writes them in a forced promotion, and for tables
/// created in the new epoch. Each node handles the tables of which it is the Raft leader.
/// </remarks>
internal sealed partial class TableEpochs(SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, HistoryBreaks breaks,
    GroupLeaders leaders, ServerOptions options, TimeProvider time, ILogger<TableEpochs> logger)
{
    private const int Parallelism = 8;

    // Retry quickly, because writes to a table are blocked until it has committed the entry that starts the new epoch.
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    /// <summary>Starts the current epoch in each table that needs it and that this node leads. Runs until cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(BeginMissingAsync, [served.Published, leaders.Changed], time, logger, cancellationToken);

    private async Task<TimeSpan> BeginMissingAsync(CancellationToken cancellationToken)
    {
        SiteEpoch epoch = catalogue.Epoch;
        ServedTable[] missing =
            [.. served.Snapshot.Tables.Where(table => table.Group.LeaderNodeId == options.RaftNodeId && leadership.MustBegin(table))];
        ParallelOptions parallel = new() { MaxDegreeOfParallelism = Parallelism, CancellationToken = cancellationToken };
        await Parallel.ForEachAsync(
            missing, parallel, async (table, token) =>
            {
                // A BreakCommand applies only if the table's last history break is still `latest`. Read it before calling HasBegun: if
                // another node writes the break after that call, our command is skipped instead of adding a second break.
                long latest = table.Group.Reader.Break.Revision;
                if (leadership.HasBegun(table))
                    return;
                ProposalOutcome outcome = BreakOf(table, epoch) is > 0 and var revision
                    ? await breaks.ProposeAsync(
                        table.Name, table.Group, new BreakCommand(revision, epoch, table.Incarnation) { After = latest }, token)
                    : await table.Group.ProposeAsync(new EpochCommand(epoch, table.Incarnation), token);
                // A failed proposal needs no handling: the next pass retries, unless another node has started the epoch by then.
                if (outcome.Result is ReplicatedResult { IsApplied: true } && epoch.Number > 0)
                    LogBegun(epoch.Number, epoch.Site, table.Name, outcome.Result.Revision);
            });
        // If this site is responsible for starting the epoch in its tables, keep polling. Installing a snapshot can roll a table back to an
        // earlier epoch, and that does not wake this loop.
        bool mayBegin = epoch.By == leadership.Site || epoch.Site == leadership.Site;
        return missing.Length > 0 ? RetryDelay : mayBegin ? NextChange.Unsignalled : Timeout.InfiniteTimeSpan;
    }

    /// <summary>Returns the revision that a table jumps to (a history break) when the epoch starts, or 0 if no jump is needed.</summary>
    private long BreakOf(ServedTable table, SiteEpoch epoch) =>
        epoch.IsForced && !leadership.IsNew(table)
            ? catalogue.BreakAbove(Math.Max(table.Group.Reader.Revision, table.First) + catalogue.Bump)
            : MayHaveBegunBefore(table) ? catalogue.BreakAbove(Math.Max(table.Group.Reader.Revision, table.First))
            : table.HasArrived ? 0 : table.First;

    /// <summary>
    /// Whether the table was created in the current epoch, and the catalogue has recorded a loss of writes since then. Such a table might
    /// look unused only because its writes were lost. It needs a history break, so that their revisions are not reused.
    /// </summary>
    private bool MayHaveBegunBefore(ServedTable table) =>
        leadership.IsNew(table) && CatalogueKeys.RevisionOf(table.Incarnation.Number) < catalogue.RecoveryRevision;

    [LoggerMessage(LogLevel.Information, "Epoch {Epoch} of site {Site:N} begins in table {Table} at revision {Revision}")]
    private partial void LogBegun(long epoch, Guid site, string table, long revision);
}
