using System.Collections.Immutable;
using System.Text.Json;
using Microsoft.Extensions.Logging;
using Regatta.RaftLog;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Tables;

namespace Regatta.Server.FollowerSite;

/// <summary>
/// At a follower site whose leader site runs Go Regatta: polls that site's list of tables, which cannot be replicated, and creates the
/// tables that are missing here. It runs on the Raft leader of this site's catalogue (its own list of tables). Go Regatta has no
/// tombstones, and a table missing from its list may still exist, so tables are never deleted.
/// </summary>
internal sealed partial class GoCatalogue(
    TableCatalogue catalogue, long nodeId, ILeaderSite leader, TimeSpan interval, TimeProvider time, ILogger<GoCatalogue> logger)
{
    private static readonly TimeSpan LookAgain = TimeSpan.FromMilliseconds(50);
    private static readonly TimeSpan AskAgain = TimeSpan.FromSeconds(1);

    private volatile PullStatus? _status;
    private ImmutableHashSet<string> _leftOut = [];

    /// <summary>Null: another node does it, or there was no answer yet.</summary>
    public PullStatus? Status => Leads ? _status : null;

    private bool Leads => catalogue.Group.LeaderNodeId == nodeId;

    /// <summary>Runs until cancelled. Two nodes may run it at the same time: a name is created only once.</summary>
    public Task RunAsync(CancellationToken cancellationToken) =>
        WorkLoop.RunAsync(async token => Leads ? await AskAsync(token) : LookAgain, [], time, logger, cancellationToken);

    /// <returns>Delay before the next listing.</returns>
    private async Task<TimeSpan> AskAsync(CancellationToken cancellationToken)
    {
        try
        {
            LeaderSiteTables tables = await leader.TablesAsync(cancellationToken);
            if (tables.History is { } history)
            {
                Become(PullState.Fenced,
                    "fenced: this site has followed a leader site that runs Go Regatta, "
                        + $"but the one at this address does not (its history is {history:N})");
                return AskAgain;
            }

            if (await MakeMissingAsync(tables.Names, cancellationToken) is { } trouble)
            {
                Become(PullState.CatchingUp, trouble);
                return AskAgain;
            }

            Become(PullState.Following, "");
            return interval;
        }
        catch (LeaderSiteException e)
        {
            Become(e.Failure == LeaderSiteFailure.Unreachable ? PullState.LeaderUnreachable : PullState.Refused, e.Message);
        }
        catch (ObjectDisposedException)
        {
            // The catalogue's store is being replaced by a snapshot, or the node stops.
        }
        catch (OperationCanceledException) when (cancellationToken.IsCancellationRequested)
        {
            // The node stops.
        }
        catch (Exception e)
        {
            // Expected errors are handled before.
            LogFailed(e);
            Become(PullState.Refused, "the leader site's list of tables could not be read: " + e.Message);
        }

        return AskAgain;
    }

    /// <returns>Why not all were created; null: all were.</returns>
    private async Task<string?> MakeMissingAsync(IReadOnlyList<string> names, CancellationToken cancellationToken)
    {
        LeaveOut(names);
        BarrierOutcome barrier = await catalogue.Group.ReadBarrierAsync(cancellationToken);
        if (!barrier.Succeeded)
            return barrier.Reason ?? "the catalogue has no leader";
        foreach (string name in names.Where(name => !_leftOut.Contains(name) && catalogue.Find(name) is null))
        {
            ProposalOutcome outcome = await catalogue.CreateAsync(name, epoch: 0, cancellationToken);
            if (outcome.Failure != GroupFailure.None)
                return $"table '{name}' of the leader site could not be created: {outcome.Reason}";
        }

        return null;
    }

    private void LeaveOut(IReadOnlyList<string> names)
    {
        ImmutableHashSet<string> before = _leftOut;
        _leftOut = [.. names.Where(static name => TableName.Problem(name) is not null)];
        foreach (string name in _leftOut.Except(before))
            LogLeftOut(Shown(name), TableName.Problem(name)!);
    }

    // The name comes from outside: it may be long and contain any characters.
    private static string Shown(string name) =>
        JsonEncodedText.Encode(name.AsSpan(0, Math.Min(name.Length, TableName.MaxLength))).ToString();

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

    [LoggerMessage(LogLevel.Information, "Replication of the leader site's list of tables resumed")]
    private partial void LogFollows();

    [LoggerMessage(LogLevel.Error, "Reading the leader site's list of tables failed. The node tries again")]
    private partial void LogFailed(Exception e);
}
