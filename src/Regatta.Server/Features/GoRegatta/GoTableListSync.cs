using System.Collections.Immutable;
using System.Text.Json;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>
/// Keeps a follower site's list of tables in sync with a leader site that runs Go Regatta. That site's list cannot be replicated, so this
/// class polls it, and creates, replaces or removes local tables to match. Runs on the catalogue's Raft leader.
/// </summary>
/// <remarks>
/// Go Regatta keeps no record of deleted tables, and a node that is lagging or starting can omit a table that exists. So a table is removed
/// only if it is missing from two consecutive polls, and its data is quarantined rather than deleted.
/// </remarks>
internal sealed partial class GoTableListSync(
    TableCatalogue catalogue, IRemoteSiteClient sites, IGoRegattaSite goSite, LeaderChangeNotifier leaders, ServerOptions options,
    TimeProvider time, ILogger<GoTableListSync> logger)
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    private volatile PullStatus? _status;
    private ImmutableHashSet<string> _skippedInvalidNames = [];

    private CatalogueTable[] _tablesMissingUpstream = [];

    /// <summary>The status of polling the leader site's list of tables. Null if another node polls, or if there is no result yet.</summary>
    public PullStatus? Status => IsCatalogueRaftLeader ? _status : null;

    private bool IsCatalogueRaftLeader => catalogue.Group.LeaderNodeId == options.RaftNodeId;

    /// <summary>
    /// Polls the leader site's list of tables whenever this node is the catalogue's Raft leader. Runs until cancelled. It is safe for two
    /// nodes to poll at once, because each catalogue change is conditional.
    /// </summary>
    public Task RunAsync(CancellationToken cancellationToken) => WorkLoop.RunAsync(
        async token =>
        {
            for (Task leaderChanged = leaders.Changed.Next; catalogue.FollowsGoRegatta(); leaderChanged = leaders.Changed.Next)
            {
                if (IsCatalogueRaftLeader)
                    return await PollAsync(token);
                await leaderChanged.WaitAsync(token);
            }

            return Timeout.InfiniteTimeSpan;
        },
        [], time, logger, cancellationToken);

    private async Task<TimeSpan> PollAsync(CancellationToken cancellationToken)
    {
        try
        {
            LeaderSiteTables tables = await sites.ListTablesAsync(cancellationToken);
            if (tables.HistoryId == catalogue.HistoryId)
            {
                catalogue.RecordNativeLeaderSite();
                return Timeout.InfiniteTimeSpan;
            }

            if (tables.HistoryId is { } history)
            {
                SetStatus(PullState.Fenced,
                    "fenced: this site has followed a leader site that runs Go Regatta, "
                        + $"but the one at this address does not (its history is {history:N}); check replication.leader-address");
                return RetryDelay;
            }

            string? error = await ReconcileAsync(tables.Names, cancellationToken);
            if (error is not null)
            {
                SetStatus(PullState.CatchingUp, error);
                return RetryDelay;
            }

            SetStatus(PullState.Following, "");
            return options.ReplicationReconcileInterval;
        }
        catch (LeaderSiteException e)
        {
            SetStatus(e.Failure == LeaderSiteFailure.Unreachable ? PullState.LeaderUnreachable : PullState.Refused, e.Message);
        }
        catch (OperationCanceledException) when (cancellationToken.IsCancellationRequested)
        {
            // The node is shutting down.
        }
        catch (Exception e)
        {
            // Only unexpected errors get here.
            LogFailed(e);
            SetStatus(PullState.Refused, "the leader site's list of tables could not be read: " + e.Message);
        }

        return RetryDelay;
    }

    /// <returns>Null on success, otherwise the reason for the failure.</returns>
    private async Task<string?> ReconcileAsync(IReadOnlyList<string> names, CancellationToken cancellationToken)
    {
        SkipInvalidNames(names);
        BarrierOutcome barrier = await catalogue.Group.ReadBarrierAsync(cancellationToken);
        if (!barrier.Succeeded)
            return barrier.Reason ?? "the catalogue has no leader";
        string? error = null;
        // Continue after a failure, so that one table does not block the replication of the others.
        foreach (string name in names.Where(name => !_skippedInvalidNames.Contains(name)))
            error = await ReconcileTableAsync(name, cancellationToken) ?? error;
        CatalogueTable[] previous = _tablesMissingUpstream;
        _tablesMissingUpstream = [.. catalogue.Read().Tables.ExceptBy(names, static table => table.Name)];
        foreach (CatalogueTable table in _tablesMissingUpstream.Intersect(previous))
        {
            string? reason =
                await ChangeCatalogueAsync(revision => catalogue.RemoveTableKeepingDataAsync(revision, table, cancellationToken));
            if (reason is not null)
                return $"table '{table.Name}' could not be removed: {reason}";
            LogRemoved(table.Name);
        }

        return error;
    }

    /// <summary>Adds one of the leader site's tables to the local catalogue, or replaces it if the leader site has recreated it.</summary>
    /// <returns>Null on success or if there was nothing to do; otherwise the reason for the failure.</returns>
    private async Task<string?> ReconcileTableAsync(string name, CancellationToken cancellationToken)
    {
        try
        {
            long shard = await goSite.CurrentNode.GetShardIdAsync(name, cancellationToken);
            // Go Regatta gives a recreated table a higher shard id, so only a higher id replaces our copy. A lower id comes from a lagging
            // node, and is reported when the table's changes are pulled.
            CatalogueTable? existing = catalogue.Find(name);
            if (existing?.GoShardId >= shard)
                return null;
            string? reason =
                await ChangeCatalogueAsync(revision => catalogue.CreateForGoShardAsync(revision, name, shard, cancellationToken));
            if (reason is not null)
                return $"table '{name}' of the leader site could not be created: {reason}";
            if (existing is not null)
                LogReplaced(name);
            return null;
        }
        catch (LeaderSiteException e)
        {
            return e.Failure == LeaderSiteFailure.NoTable ? null : $"table '{name}' of the leader site cannot be read: {e.Message}";
        }
    }

    /// <summary>Changes the catalogue, unless this site is promoted first.</summary>
    /// <param name="propose">Proposes the change, on the condition that the catalogue is still at the given revision.</param>
    /// <returns>Null on success, otherwise the reason for the failure.</returns>
    private async Task<string?> ChangeCatalogueAsync(Func<long, ValueTask<ProposalOutcome>> propose)
    {
        long revision = catalogue.Group.Reader.Revision;
        if (!catalogue.FollowsGoRegatta())
            return "this site was promoted";
        ProposalOutcome outcome = await propose(revision);
        if (outcome.Result is ReplicatedResult { IsApplied: true })
            return null;
        return outcome.Reason ?? "the catalogue has changed meanwhile";
    }

    private void SkipInvalidNames(IReadOnlyList<string> names)
    {
        ImmutableHashSet<string> previous = _skippedInvalidNames;
        _skippedInvalidNames = [.. names.Where(static name => TableName.ValidateCopy(name) is not null)];
        foreach (string name in _skippedInvalidNames.Except(previous))
            LogLeftOut(SanitizeName(name), TableName.ValidateCopy(name)!);
    }

    /// <summary>A Go Regatta table's name can be long and contain any characters, which is unsafe in logs and errors.</summary>
    public static string SanitizeName(string name) =>
        JsonEncodedText.Encode(string.Concat(name.EnumerateRunes().Take(TableName.MaxLength))).ToString();

    private void SetStatus(PullState state, string reason)
    {
        PullStatus? previous = _status;
        _status = new PullStatus(state, reason, 0);
        if (reason.Length > 0 && previous?.Reason != reason)
            LogWaits(state, reason);
        else if (reason.Length == 0 && previous is { Reason.Length: > 0 })
            LogFollows();
    }

    [LoggerMessage(
        LogLevel.Warning, "Table \"{Name}\" of the leader site is not replicated, because its name is not allowed here: {Problem}")]
    private partial void LogLeftOut(string name, string problem);

    [LoggerMessage(LogLevel.Warning, "Replication of the leader site's list of tables is interrupted ({State}): {Reason}")]
    private partial void LogWaits(PullState state, string reason);

    [LoggerMessage(LogLevel.Warning, "Table {Table} was created again or restored at the leader site, and is fetched again")]
    private partial void LogReplaced(string table);

    [LoggerMessage(LogLevel.Warning, "Table {Table} was removed, because the leader site no longer lists it")]
    private partial void LogRemoved(string table);

    [LoggerMessage(LogLevel.Information, "Replication of the leader site's list of tables resumed")]
    private partial void LogFollows();

    [LoggerMessage(LogLevel.Error, "Reading the leader site's list of tables failed. The node tries again")]
    private partial void LogFailed(Exception e);
}
