using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Replication.Pull;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Tables;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Promotions;

/// <summary>Fetches the changes of one table from the site that has its newest copy, before a forced promotion. Thread-safe.</summary>
internal sealed partial class TableCatchUp(
    IRemoteSiteClient sites, IGroupHost groups, SiteLeadership leadership, NewerDataFetcher newerData, ServerOptions options,
    TimeProvider time, ILogger<TableCatchUp> logger)
{
    public const string NotPromotedMessage = "this site was not promoted";

    private const int MaxSnapshotAttempts = 3;

    // The promotion fails if, for this long, each attempt to reach the site that we are copying from has failed.
    private static readonly TimeSpan UnreachableTimeout = TimeSpan.FromSeconds(10);

    /// <exception cref="ServerException">The other site's copy is known to conflict with this site's.</exception>
    public async Task CheckForConflictAsync(
        ITableGroup group, Incarnation incarnation, TableCopyInfo best, InventoryResult[] remotes, CancellationToken cancellationToken)
    {
        if (best.Node is null || newerData.Prevails(group, best))
            return;
        try
        {
            PullState state = await CreatePuller(group, incarnation, best).PredictStateAsync(cancellationToken);
            ThrowIfConflict(state, KeepsLocalCatalogue(group, best), best, remotes);
        }
        catch (Exception e) when (e is LeaderSiteException or InvalidDataException or OperationCanceledException or TableClosedException)
        {
            // The promotion itself still refuses a conflict.
        }
    }

    /// <summary>Returns when this site's copy has reached the position of the best one.</summary>
    /// <exception cref="ServerException">The copies conflict, or the other site has failed, or the deadline has passed.</exception>
    public async Task PullAsync(
        ITableGroup group, Incarnation incarnation, TableCopyInfo best, List<InventoryResult> remotes, CallDeadline deadline)
    {
        if (best.Node is not { } node)
            return;
        if (newerData.Prevails(group, best) && await newerData.TryReplaceAsync(group, incarnation, best, deadline.Token))
            return;
        string name = best.State.Name;
        LogCatchingUp(name, group.Reader.Revision, best.Position.Revision, node.Site);
        using UpstreamSnapshotFetcher snapshots = new(groups, sites.GetClientFor(node.Address), leadership, options);
        bool keepsLocalCatalogue = KeepsLocalCatalogue(group, best);
        WakeAllSignal interrupted = new();
        TablePuller puller = CreatePuller(group, incarnation, best, keepsLocalCatalogue ? null : snapshots, interrupted.Raise);
        using CancellationTokenSource cancellation = new();
        Task pullTask = puller.RunAsync(cancellation.Token);
        try
        {
            while (true)
            {
                ChangeWaiter next = new();
                next.Register(interrupted);
                next.Register(group);
                if ((group.Reader.Epoch, group.Reader.Revision).CompareTo(best.Position) >= 0)
                    return;
                PullStatus status = puller.Status;
                ThrowIfConflict(status.State, keepsLocalCatalogue, best, remotes);
                bool hasStopped = status.State is PullState.LeaderBehind or PullState.Refused || pullTask.IsCompleted;
                bool isStuck = puller.SnapshotAttempts > MaxSnapshotAttempts || status.UnreachableDuration > UnreachableTimeout;
                if (hasStopped || isStuck || deadline.Token.IsCancellationRequested)
                {
                    throw ServerError.FailedPrecondition(
                        $"{NotPromotedMessage}: site {node.Site} has revision {best.Position.Revision} of table '{name}', "
                        + $"but this site could catch up only to revision {group.Reader.Revision} "
                        + $"({(status.Reason.Length > 0 ? status.Reason : "replication stopped or timed out")}). "
                        + $"Repeat the command to continue catching up, or add --skip-sites {node.Site} "
                        + "to discard the remaining writes").UnlessSkipping(node.Site).ToException();
                }

                await next.WaitAsync(ChangeWaiter.FallbackPollInterval, time, deadline.Token);
            }
        }
        finally
        {
            await cancellation.CancelAsync();
            await pullTask;
        }
    }

    private TablePuller CreatePuller(
        ITableGroup group, Incarnation incarnation, TableCopyInfo best, ISnapshotSource? snapshots = null, Action? streamEnded = null) =>
        new(group, best.State.Name, incarnation, comparesHistory: true, sites.GetClientFor(best.Node!.Address),
            new PullOptions { MaxKeysPerRevision = options.MaxDeletedKeys }, Random.Shared, time, logger, snapshots)
        { Epoch = best.Position.Epoch, StreamEnded = streamEnded };

    // Never replace this site's catalogue with a snapshot from a later epoch. Access that was revoked here could come back, and no leader
    // site is available to revoke it again.
    private static bool KeepsLocalCatalogue(ITableGroup group, TableCopyInfo best) =>
        group.GroupId == CatalogueKeys.CatalogueGroupId && group.Reader.Revision > 0 && group.Reader.Epoch < best.Position.Epoch;

    /// <summary>Throws if a pull in this state can never end, because the histories conflict.</summary>
    private static void ThrowIfConflict(PullState state, bool keepsLocalCatalogue, TableCopyInfo best, IEnumerable<InventoryResult> remotes)
    {
        (InventoryResult node, string table) = (best.Node!, best.State.Name);
        if (keepsLocalCatalogue && state == PullState.Snapshot)
        {
            throw ServerError.FailedPrecondition(
                $"{NotPromotedMessage}: site {node.Site} is in a later epoch, "
                + "and catching up from it would overwrite this site's table list and access rules. To promote this site anyway, "
                + $"add --skip-sites {node.Site}; writes that only {node.Site} has will be lost. Or promote {node.Site} instead; "
                + "this site's changes to the table list and access rules may then be lost").UnlessSkipping(node.Site).ToException();
        }

        if (state != PullState.Fenced)
            return;
        bool mayAdopt = node.Response is { Leads: true } && table != LeaderSiteTables.CatalogueTableName;
        string remedy = mayAdopt
            ? $"run `regatta table adopt {UntrustedText.ShellArgument(table)}` here, or promote {node.Site} if that is refused"
            : $"promote {node.Site}";
        // The suggested --skip-sites also lists the other sites, because they usually have the same conflicting writes.
        string[] others = PromotionCommand.Abbreviate([.. remotes.Select(static remote => remote.Site).Distinct()]);
        throw ServerError.FailedPrecondition(
            $"{NotPromotedMessage}: it and site {node.Site} have conflicting writes in table '{table}', probably because one of them "
            + $"was restored from an older backup or disk copy. Only one version can be kept. To keep that of {node.Site}, "
            + $"{remedy}. To keep this site's writes instead, add --skip-sites "
            + $"{string.Join(',', others.Select(UntrustedText.ShellArgument))} to the command").UnlessSkipping(others).ToException();
    }

    [LoggerMessage(LogLevel.Information, "Table {Table} catches up from revision {Revision} to {Best} of site {Site}, for a promotion")]
    private partial void LogCatchingUp(string table, long revision, long best, string site);
}
