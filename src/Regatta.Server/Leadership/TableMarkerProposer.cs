using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;

namespace Regatta.Server.Leadership;

/// <summary>
/// Proposes each table's <see cref="TableMarker"/> until the table has applied it. It keeps no state: the catalogue says what is required,
/// and the table says what is done. Thread-safe.
/// </summary>
internal sealed partial class TableMarkerProposer(
    SiteLeadership leadership, WriteGate gate, TableCatalogue catalogue, ServedTables served, HistoryBreakProposer breaks,
    ILeaseTimeSaver leases, LeaderChangeNotifier leaders, NodeDirectory directory, ServerOptions options, TimeProvider time,
    ILogger<TableMarkerProposer> logger)
{
    private const int Parallelism = 8;

    // An epoch is retried sooner, because a planned promotion waits for it.
    private static readonly TimeSpan EpochRetryDelay = TimeSpan.FromMilliseconds(20);
    private static readonly TimeSpan BreakRetryDelay = TimeSpan.FromMilliseconds(250);

    public Task RunAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(ProposeMissingAsync, [served.TablesPublished, leaders.Changed, leadership.Changed], time, logger, stopping);

    /// <returns>The time until the next attempt.</returns>
    public async Task<TimeSpan> ProposeMissingAsync(CancellationToken cancellationToken)
    {
        SiteState site = leadership.Current;
        ServedTable[] unmarked = [.. served.Snapshot.Tables.Where(table => MarkerToPropose(site, table) != TableMarker.None)];
        if (unmarked.Length > 0 && site.AppliedEpoch.Site != site.SiteId)
            await leases.SaveBeforeHandoverAsync(unmarked, cancellationToken);
        ParallelOptions parallel = new() { MaxDegreeOfParallelism = Parallelism, CancellationToken = cancellationToken };
        await Parallel.ForEachAsync(unmarked, parallel, (table, token) => ProposeAsync(site, table, token));
        if (unmarked.Length > 0)
            return unmarked.All(leadership.HasEnteredEpoch) ? BreakRetryDelay : EpochRetryDelay;
        // Installing a snapshot can take a table back to before its marker, and raises no signal.
        bool mightMark = site.AppliedEpoch.PromotedBy == site.SiteId || site.AppliedEpoch.Site == site.SiteId
            || (site.IsLeaderSite && catalogue.RecoveryRevision > 0);
        return mightMark ? ChangeWaiter.FallbackPollInterval : Timeout.InfiniteTimeSpan;
    }

    private TableMarker MarkerToPropose(SiteState site, ServedTable table)
    {
        RecoveryState recovery = gate.Recovery;
        if (table.Group.LeaderNodeId != options.RaftNodeId || gate.MustCheckHandover(recovery, site))
            return TableMarker.None;
        return recovery.MarkerFor(site, gate.EpochStateOf(table), !leadership.HasEnteredEpoch(table) && directory.MayLackWrites);
    }

    // The marker would let the table accept writes, which a fallback would then lose.
    private bool MayFallBack(ServedTable table) =>
        catalogue.Find(table.Name) is { } entry && (entry.FallbackGroupId > 0 || entry.IncarnationNumber < table.Incarnation.Number);

    private async ValueTask ProposeAsync(SiteState site, ServedTable table, CancellationToken cancellationToken)
    {
        // Read this before deciding. If another node then makes the break first, the table skips ours.
        long lastBreak = table.Group.Reader.Break.Revision;
        TableMarker marker = MarkerToPropose(site, table);
        if (marker == TableMarker.None || MayFallBack(table))
            return;
        long floor = gate.EpochStateOf(table).BreakFloor;
        long bump = catalogue.LastRevisionBump;
        long used = Math.Max(table.Group.Reader.Revision, table.FirstRevision);
        (long revision, SiteEpoch epoch) = marker switch
        {
            TableMarker.Break => (catalogue.NextBreakRevision(Math.Max(used, floor - 1)), default),
            TableMarker.EpochAndBreak => (catalogue.NextBreakRevision(Math.Max(used, floor - 1) + bump), site.AppliedEpoch),
            // A recreated table starts above the revisions of the deleted one.
            _ => (table.IsInitialSyncDone ? 0 : table.FirstRevision, site.AppliedEpoch),
        };
        ProposalOutcome outcome;
        if (revision > 0)
        {
            BreakCommand historyBreak = new(revision, epoch, table.Incarnation) { PreviousBreakRevision = lastBreak };
            outcome = await breaks.ProposeAsync(table.Name, table.Group, historyBreak, cancellationToken);
        }
        else
        {
            outcome = await table.Group.ProposeAsync(new EpochCommand(epoch, table.Incarnation), cancellationToken);
        }

        if (outcome.Result is ReplicatedResult { IsApplied: true } && epoch.Number > 0)
            LogBegun(epoch.Number, epoch.Site, table.Name, outcome.Result.Revision);
    }

    [LoggerMessage(LogLevel.Information, "Epoch {Epoch} of site {Site:N} begins in table {Table} at revision {Revision}")]
    private partial void LogBegun(long epoch, Guid site, string table, long revision);
}
