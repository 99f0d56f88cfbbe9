using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Judging;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Features.Releases.Webhooks;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Options;

namespace Regatta.Server.Features.Releases;

/// <summary>
/// Drives the releases of the staged tables that this node leads. Recovers the release state after a history break, finishes incomplete
/// updates of ring tables, and advances or aborts releases based on their health. Each table has its own loop. It is safe for several
/// controllers to run at once.
/// </summary>
internal sealed partial class ReleaseController(
    StagedTables staged, ServedTables served, ReleaseStateCommitter decisions, RingTableUpdater rings, SiteHealthQueries reports,
    ExternalCheckRunner checks, SitePlacements placements, WriteGate gate, CallDeadlinePool deadlines, ServerOptions options,
    TimeProvider time, ReleaseQueries queries, WebhookClient webhooks, ILogger<ReleaseController> logger)
{
    private static readonly TimeSpan SuperviseInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan StepInterval = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan StepTimeout = TimeSpan.FromMinutes(5);

    private readonly Dictionary<ServedTable, Task> _controlLoops = [];

    public async Task RunAsync(CancellationToken stopping)
    {
        await WorkLoop.RunAsync(SuperviseControlLoopsAsync, [served.TablesPublished], time, logger, stopping);
        await Task.WhenAll(_controlLoops.Values).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private async Task<TimeSpan> SuperviseControlLoopsAsync(CancellationToken stopping)
    {
        KeyValuePair<ServedTable, Task>[] ended = [.. _controlLoops.Where(static loop => loop.Value.IsCompleted)];
        foreach ((ServedTable table, _) in ended)
            _controlLoops.Remove(table);
        foreach (ServedTable table in staged.All.Where(table => IsLeaderOf(table) && !_controlLoops.ContainsKey(table)))
            _controlLoops.Add(table, Task.Run(() => RunControlLoopAsync(table, stopping), CancellationToken.None));
        // Prefetch the sites' health reports on every node of the leader site. Any node can then tell which sites have received a release,
        // without waiting for other nodes.
        if (gate.IsLeaderSite && staged.All.Any())
            await reports.FetchAsync(stopping);
        await Task.WhenAll(
            [.. ended.Select(static loop => loop.Value), .. staged.All.Select(table => UpdateLedRingsAsync(table, stopping))]);
        return SuperviseInterval;
    }

    /// <summary>
    /// Applies overdue updates to the ring tables, if this node is the Raft leader of a ring table but not of the staged table. The staged
    /// table's leader normally does this, but it cannot if its own copy of a ring table is damaged.
    /// </summary>
    private async Task UpdateLedRingsAsync(ServedTable table, CancellationToken stopping)
    {
        if (IsLeaderOf(table) || !gate.CanWrite(table) || staged.GetDecision(table) is not { } decision
            || decision.Rings.All(ring => staged.FindRing(table, ring)?.Group.LeaderNodeId != options.RaftNodeId))
            return;
        using TimeLimit limit = new(SuperviseInterval, time, stopping);
        await rings.TryUpdateOverdueAsync(table, decision, limit.Token);
    }

    private bool IsLeaderOf(ServedTable table) => served.Snapshot.Find(table.Name) == table && table.Group.Reader.RevisionScheme.IsStaged
        && table.Group.LeaderNodeId == options.RaftNodeId && gate.CanWrite(table);

    /// <summary>
    /// Runs one table's control loop for one Raft term. Each new term restarts the bake timer, because this node might have missed signs of
    /// a bad release while it was not the leader.
    /// </summary>
    private async Task RunControlLoopAsync(ServedTable table, CancellationToken stopping)
    {
        long term = table.Group.Term;
        await using ReleaseEvaluator evaluator = new(reports, placements, checks, time);
        await using WebhookDelivery delivery = new(table, staged, decisions, queries, webhooks, deadlines, time);
        while (IsLeaderOf(table) && table.Group.Term == term)
        {
            await LogFailureAsync(StepAsync(table, evaluator, stopping));
            await LogFailureAsync(delivery.StepAsync(stopping));
            await Task.Delay(StepInterval, time, stopping);
        }

        async Task LogFailureAsync(Task step)
        {
            try
            {
                await step;
            }
            catch (Exception e) when (e is ServerException or TableClosedException)
            {
                LogFailed(table.Name, e.Message);
            }
        }
    }

    private async Task StepAsync(ServedTable table, ReleaseEvaluator evaluator, CancellationToken stopping)
    {
        using TimeLimit limit = new(StepTimeout, time, stopping);
        using CallDeadline deadline = deadlines.StartUnlimited(limit.Token);
        if (staged.GetDecision(table)?.NeedsRecovery(table.Group.Reader) == true)
            await decisions.RefreshReleaseStateAsync(table, deadline);
        if (staged.GetDecision(table) is not { } decision || RingTableReconciler.IsBeingRemoved(table, decision))
            return;
        if (decision.IsOverdue(time.GetUtcNow()) && !decision.IsReportedStuck)
            decision =
                await CommitStepAsync(table, decision, BakeTimer.ReasonOf(decision.Judgement), static next => next.ReportStuck(), deadline);
        BakeTimer? bake = await FindDueStepAsync(table, decision, evaluator, stopping);
        if (bake is not null)
        {
            decision = await CommitStepAsync(table, decision, BakeTimer.ReasonOf(bake.Judgement), bake.ApplyTo, deadline);
            if (bake.NextAction is BakeAction.Pass or BakeAction.Abort)
                await rings.TryUpdateAllAsync(table, decision, deadline.Token);
        }

        await rings.TryUpdateOverdueAsync(table, decision, deadline.Token);
    }

    /// <returns>Null if the release's health calls for no step now.</returns>
    private async Task<BakeTimer?> FindDueStepAsync(
        ServedTable table, Decision decision, ReleaseEvaluator evaluator, CancellationToken stopping)
    {
        if (!HasRingToEvaluate(decision))
            return null;
        BakeTimer bake = await evaluator.EvaluateAsync(decision, stopping);
        if (bake.NextAction == BakeAction.None)
            return null;
        if (bake.NextAction != BakeAction.Pass)
            return bake;
        // A release passes a ring only after the ring's table has applied the latest step.
        RingTarget currentRing = decision.Rings.First(ring => ring.Name == decision.Ring);
        return rings.IsUpToDate(table, decision, currentRing) ? bake : null;
    }

    private static bool HasRingToEvaluate(Decision decision) =>
        decision.Ring.Length > 0 || (decision.Phase == ReleasePhase.Interrupted && ReleaseVerdictRules.ReachedRings(decision).Any());

    private Task<Decision> CommitStepAsync(
        ServedTable table, Decision expected, string reason, Action<ReleaseStateMachine> step, CallDeadline deadline)
    {
        return decisions.CommitAsync(table, new ReleaseStepAuthor(Name: null, reason, time.GetUtcNow()), TakeStepAsync, deadline);

        Task TakeStepAsync(ReleaseStateMachine next)
        {
            if (next.Table.ReadDecision()?.Mark != expected.Mark)
                throw new ServerException(ErrorKind.Aborted,
                    "the release's next automatic step was skipped, because the release changed while its health was being evaluated");
            step(next);
            return Task.CompletedTask;
        }
    }

    [LoggerMessage(LogLevel.Information, "Release step in table {Table} failed; the node tries again: {Reason}")]
    private partial void LogFailed(string table, string reason);
}
