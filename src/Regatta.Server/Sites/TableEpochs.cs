using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Sites;

/// <summary>
/// Completes a change of the leader site: writes the marker that starts the new epoch (the period of one leader site) into each table that
/// lacks it. Idempotent, so it can be repeated after a crash.
/// </summary>
/// <remarks>
/// In a planned handover the old leader site writes the markers. The new leader site writes them in a forced promotion, and for tables
/// created in the new epoch. Each node handles the tables of which it is the Raft leader.
/// </remarks>
internal sealed partial class TableEpochs(SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, ServerOptions options,
    TimeProvider time, ILogger<TableEpochs> logger)
{
    private const int Parallelism = 8;

    // Writes wait for the epoch, so a table that lacks it is tried again soon: its leader may have changed.
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    // A snapshot may take a table back to an earlier epoch without any change of the catalogue.
    private static readonly TimeSpan IdleDelay = TimeSpan.FromSeconds(1);

    /// <summary>Runs until it is cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(BeginMissingAsync, [served.Published], time, logger, cancellationToken);

    private async Task<TimeSpan> BeginMissingAsync(CancellationToken cancellationToken)
    {
        SiteEpoch epoch = catalogue.Epoch;
        if (epoch.Number == 0)
            return IdleDelay;
        ServedTable[] missing = [.. served.Snapshot.Tables.Where(table => table.Group.Reader.Epoch < epoch && leadership.Begins(table))];
        ParallelOptions parallel = new() { MaxDegreeOfParallelism = Parallelism, CancellationToken = cancellationToken };
        await Parallel.ForEachAsync(
            missing.Where(table => table.Group.LeaderNodeId == options.RaftNodeId), parallel, async (table, token) =>
            {
                ProposalOutcome outcome = await table.Group.ProposeAsync(new EpochCommand(epoch, table.Incarnation), token);
                // Otherwise the next round tries again, unless another node has done it.
                if (outcome.Result is ReplicatedResult { IsApplied: true })
                    LogBegun(epoch.Number, epoch.Site, table.Name, outcome.Result.Revision);
            });
        return missing.Length > 0 ? RetryDelay : IdleDelay;
    }

    [LoggerMessage(LogLevel.Information, "Epoch {Epoch} of site {Site:N} begins in table {Table} at revision {Revision}")]
    private partial void LogBegun(long epoch, Guid site, string table, long revision);
}
