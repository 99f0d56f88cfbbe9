using System.Collections.Immutable;
using System.Text.Json;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>
/// Keeps a follower site's list of tables in sync with a leader site that runs Go Regatta. That site's list cannot be replicated, so this
/// class polls it, and creates, replaces or removes local tables to match. Runs on the catalogue's Raft leader.
/// </summary>
/// <remarks>
/// Go Regatta keeps no record of deleted tables, and a node that is lagging or starting can omit a table that exists. So a table is removed
/// only if it is missing from two consecutive polls, and its data is quarantined rather than deleted.
/// </remarks>
internal sealed partial class GoCatalogue(
    TableCatalogue catalogue, IRemoteSites leader, GroupLeaders leaders, ServerOptions options, TimeProvider time,
    ILogger<GoCatalogue> logger)
{
    private static readonly TimeSpan AskAgain = TimeSpan.FromSeconds(1);

    private volatile PullStatus? _status;
    private ImmutableHashSet<string> _leftOut = [];

    /// <summary>The local tables that were missing from the leader site's latest list of tables.</summary>
    private CatalogueTable[] _unlisted = [];

    /// <summary>The status of polling the leader site's list of tables. Null if another node polls, or if there is no result yet.</summary>
    public PullStatus? Status => Leads ? _status : null;

    private bool Leads => catalogue.Group.LeaderNodeId == options.RaftNodeId;

    /// <summary>
    /// Polls the leader site's list of tables whenever this node is the catalogue's Raft leader. Runs until cancelled. It is safe for two
    /// nodes to poll at once, because each catalogue change is conditional.
    /// </summary>
    public Task RunAsync(CancellationToken cancellationToken) => WorkLoop.RunAsync(
        async token =>
        {
            for (Task elected = leaders.Changed.Next; catalogue.FollowsGoRegatta; elected = leaders.Changed.Next)
            {
                if (Leads)
                    return await AskAsync(token);
                await elected.WaitAsync(token);
            }

            return Timeout.InfiniteTimeSpan;
        },
        [], time, logger, cancellationToken);

    /// <summary>Polls the leader site's list of tables once, and updates the local tables to match.</summary>
    /// <returns>The delay before the next poll.</returns>
    private async Task<TimeSpan> AskAsync(CancellationToken cancellationToken)
    {
        try
        {
            LeaderSiteTables tables = await leader.TablesAsync(cancellationToken);
            if (tables.History == catalogue.History)
            {
                catalogue.NoteRegattaLeaderSite();
                return Timeout.InfiniteTimeSpan;
            }

            if (tables.History is { } history)
            {
                Become(PullState.Fenced,
                    "fenced: this site has followed a leader site that runs Go Regatta, "
                        + $"but the one at this address does not (its history is {history:N}); check replication.leader-address");
                return AskAgain;
            }

            if (await MatchAsync(tables.Names, cancellationToken) is { } trouble)
            {
                Become(PullState.CatchingUp, trouble);
                return AskAgain;
            }

            Become(PullState.Following, "");
            return options.ReplicationReconcileInterval;
        }
        catch (LeaderSiteException e)
        {
            Become(e.Failure == LeaderSiteFailure.Unreachable ? PullState.LeaderUnreachable : PullState.Refused, e.Message);
        }
        catch (OperationCanceledException) when (cancellationToken.IsCancellationRequested)
        {
            // The node is shutting down.
        }
        catch (Exception e)
        {
            // Only unexpected errors get here.
            LogFailed(e);
            Become(PullState.Refused, "the leader site's list of tables could not be read: " + e.Message);
        }

        return AskAgain;
    }

    /// <summary>Creates, replaces and removes local tables to match the leader site's list.</summary>
    /// <returns>Null on success, otherwise the reason for the failure.</returns>
    private async Task<string?> MatchAsync(IReadOnlyList<string> names, CancellationToken cancellationToken)
    {
        LeaveOut(names);
        BarrierOutcome barrier = await catalogue.Group.ReadBarrierAsync(cancellationToken);
        if (!barrier.Succeeded)
            return barrier.Reason ?? "the catalogue has no leader";
        string? trouble = null;
        // Continue after a failure, so that one table does not block the replication of the others.
        foreach (string name in names.Where(name => !_leftOut.Contains(name)))
            trouble = await FollowAsync(name, cancellationToken) ?? trouble;
        CatalogueTable[] before = _unlisted;
        _unlisted = [.. catalogue.Read().Tables.ExceptBy(names, static table => table.Name)];
        foreach (CatalogueTable table in _unlisted.Intersect(before))
        {
            if (await ChangeAsync(seen => catalogue.ForgetShardAsync(seen, table, cancellationToken)) is { } reason)
                return $"table '{table.Name}' could not be removed: {reason}";
            LogRemoved(table.Name);
        }

        return trouble;
    }

    /// <summary>Adds one of the leader site's tables to the local catalogue, or replaces it if the leader site has recreated it.</summary>
    /// <returns>Null on success or if there was nothing to do; otherwise the reason for the failure.</returns>
    private async Task<string?> FollowAsync(string name, CancellationToken cancellationToken)
    {
        try
        {
            long shard = await leader.GoNode.ShardAsync(name, cancellationToken);
            // Go Regatta gives a recreated table a higher shard id, so only a higher id replaces our copy. A lower id comes from a lagging
            // node, and is reported when the table's changes are pulled.
            if (catalogue.Find(name) is var present && present?.GoShard >= shard)
                return null;
            if (await ChangeAsync(seen => catalogue.FollowShardAsync(seen, name, shard, cancellationToken)) is { } reason)
                return $"table '{name}' of the leader site could not be created: {reason}";
            if (present is not null)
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
    private async Task<string?> ChangeAsync(Func<long, ValueTask<ProposalOutcome>> propose)
    {
        long seen = catalogue.Group.Reader.Revision;
        if (!catalogue.FollowsGoRegatta)
            return "this site was promoted";
        ProposalOutcome outcome = await propose(seen);
        return outcome.Result is ReplicatedResult { IsApplied: true } ? null : outcome.Reason ?? "the catalogue has changed meanwhile";
    }

    private void LeaveOut(IReadOnlyList<string> names)
    {
        ImmutableHashSet<string> before = _leftOut;
        _leftOut = [.. names.Where(static name => TableName.Problem(name) is not null)];
        foreach (string name in _leftOut.Except(before))
            LogLeftOut(Shown(name), TableName.Problem(name)!);
    }

    /// <summary>Makes a Go Regatta table's name safe for logs and errors. Such a name can be long and contain any characters.</summary>
    public static string Shown(string name) =>
        JsonEncodedText.Encode(string.Concat(name.EnumerateRunes().Take(TableName.MaxLength))).ToString();

    private void Become(PullState state, string reason)
    {
        PullStatus? before = _status;
        _status = new PullStatus(state, reason, 0);
        if (reason.Length > 0 && before?.Reason != reason)
            LogWaits(state, reason);
        else if (reason.Length == 0 && before is { Reason.Length: > 0 })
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
