using Microsoft.Extensions.Logging;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Tables.Hosting;
using Regatta.Tables.State;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// Asks the leader site for a history break above the revisions of each table that this node has discarded as a whole. A replaced leader
/// site can restore or replace a table before it hears of its successor, and that table's revisions are then above the successor's.
/// </summary>
/// <remarks>
/// The quarantine directory says what is required, and the table says what is done, so a restart loses nothing. If only some writes of a
/// table are discarded, its <see cref="TablePuller"/> asks.
/// </remarks>
internal sealed partial class DiscardedTableBreakRequester(
    IGroupHost groups, TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, IRemoteSiteClient sites, TimeProvider time,
    ILogger<DiscardedTableBreakRequester> logger)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    // The leader site has confirmed these, although its break might not have arrived here yet.
    private readonly HashSet<ReplacedHistory> _confirmed = [];
    private string? _lastError;

    public Task RunAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(RequestMissingAsync, [served.TablesPublished, leadership.Changed], time, logger, stopping);

    private async Task<TimeSpan> RequestMissingAsync(CancellationToken stopping)
    {
        if (leadership.IsLeaderSite || catalogue.Epoch.Number == 0)
            return Timeout.InfiniteTimeSpan;
        TimeSpan delay = Timeout.InfiniteTimeSpan;
        foreach (ReplacedHistory discarded in groups.ReplacedCopies.Where(MayLackBreak).Select(static copy => copy.History))
        {
            try
            {
                await sites.RequestHistoryBreakAsync(discarded.Table, catalogue.HistoryId, discarded.LastRevision, stopping);
                _confirmed.Add(discarded);
            }
            catch (LeaderSiteException e)
            {
                if (e.Message != _lastError)
                    LogFailed(discarded.Table, e.Message);
                _lastError = e.Message;
                delay = RetryDelay;
            }
        }

        return delay;
    }

    private bool MayLackBreak(ReplacedCopy copy)
    {
        ReplacedHistory discarded = copy.History;
        if (discarded.Epoch == 0 || _confirmed.Contains(discarded))
            return false;
        // A table that is migrated from etcd must keep the revisions of its source.
        if (served.Snapshot.Find(discarded.Table) is not { } table || catalogue.Find(table.Name) is not { Import: null })
            return false;
        return table.Group.GroupId != copy.GroupId && table.Group.Reader.Break.Revision <= discarded.LastRevision + 1;
    }

    [LoggerMessage(LogLevel.Warning, "History break above the discarded table {Table} was not confirmed; the node tries again: {Reason}")]
    private partial void LogFailed(string table, string reason);
}
