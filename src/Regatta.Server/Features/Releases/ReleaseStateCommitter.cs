using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Tables;

namespace Regatta.Server.Features.Releases;

/// <summary>Commits release steps to the staged table's <c>Decision</c>, on any node of the leader site. Thread-safe.</summary>
internal sealed partial class ReleaseStateCommitter(
    StagedTables staged, ServedTables served, WriteGate gate, ReconciledTables reconciled,
    TimeProvider time, ILogger<ReleaseStateCommitter> logger)
{
    /// <summary>Raised when this node has committed a change to a table's release state.</summary>
    public WakeAllSignal Committed { get; } = new();

    /// <summary>The ring tables are updated separately; see <see cref="RingTableUpdater"/>.</summary>
    /// <param name="step">Applies the step to the release state, or throws. Called again if a concurrent step is committed first.</param>
    /// <param name="enablesStaging">True if this step turns on staged releases. Otherwise the table must already be staged.</param>
    /// <exception cref="ServerException">The step was refused, or its outcome is unknown.</exception>
    public async Task<Decision> CommitAsync(
        ServedTable table, ReleaseStepAuthor actor, Func<ReleaseStateMachine, Task> step, CallDeadline deadline,
        bool enablesStaging = false)
    {
        while (true)
        {
            await RefreshReleaseStateAsync(table, deadline);
            using StagedView view = StagedTables.OpenView(table);
            ReleaseStateMachine next = BeginStep(table, view, actor, enablesStaging);
            if (next.NeedsRecovery)
                continue;
            await step(next);
            if (await TryCommitAsync(table, next, deadline))
                return next.Decision;
        }
    }

    /// <summary>Returns a copy of the release state in <paramref name="view"/>, to which the caller can apply a step.</summary>
    /// <exception cref="ServerException">The table accepts no step now.</exception>
    public static ReleaseStateMachine BeginStep(ServedTable table, StagedView view, ReleaseStepAuthor actor, bool enablesStaging = false)
    {
        ReleaseStateMachine next = new(view, actor);
        if (!next.IsStaged && (!enablesStaging || StagedTableNames.IsDraftOrRing(table.Name)))
            throw StagedTables.NotStagedError(table.Name).ToException();
        if (next.IsStaged && RingTableReconciler.IsBeingRemoved(table, next.Decision))
            throw ServerError.FailedPrecondition(
                $"staged releases are being turned off for table '{table.Name}', so it accepts no release commands; "
                + "wait for `regatta release remove` to finish").ToException();
        return next;
    }

    /// <summary>
    /// Brings the staged table's release state up to date on this node. Normally this only waits for a read barrier. After a restore or
    /// promotion, it also merges in the ring tables' state, which can be newer, and commits the result.
    /// </summary>
    public async Task RefreshReleaseStateAsync(ServedTable table, CallDeadline deadline)
    {
        await gate.GetWritable(table).Group.BarrierBeforeWriteAsync(deadline);
        while (staged.GetDecision(table) is { } decision && decision.NeedsRecovery(table.Group.Reader)
            && !RingTableReconciler.IsBeingRemoved(table, decision))
        {
            using StagedView view = StagedTables.OpenView(table);
            ReleaseStateMachine next =
                new(view, new ReleaseStepAuthor(Name: null, "the table was restored, or a site was promoted", time.GetUtcNow()));
            if (next.NeedsRecovery)
            {
                await MergeRingStatesAsync(table, next, deadline);
                await TryCommitAsync(table, next, deadline);
            }
        }
    }

    /// <summary>Returns the existing ring tables, once this node has opened them and applied their committed entries.</summary>
    public async Task<ServedTable[]> CatchUpOnRingsAsync(ServedTable table, CallDeadline deadline)
    {
        await reconciled.CatchUpAsync(deadline);
        ServedTable[] rings = [.. staged.GetRingTables(table)];
        foreach (ServedTable ring in rings)
            await gate.GetWritable(ring).Group.BarrierBeforeWriteAsync(deadline);
        return rings;
    }

    private async Task MergeRingStatesAsync(ServedTable table, ReleaseStateMachine next, CallDeadline deadline)
    {
        ServedTable[] ringTables = await CatchUpOnRingsAsync(table, deadline);
        Dictionary<string, StagedView> rings = [];
        try
        {
            foreach (RingTarget target in next.Decision.Rings)
            {
                // Never skip a damaged ring: it may have the only record of an abort or a hotfix.
                if (served.Snapshot.Faults.TryGetValue(StagedTableNames.RingOf(table.Name, target.Name), out ServerError? fault))
                    throw ServerError.Unavailable(
                        $"releases of table '{table.Name}' cannot continue, "
                        + $"because this node cannot read the data of ring '{target.Name}' ({fault.Message}); use another node. "
                        + $"As a last resort, "
                        + $"run `regatta table delete {StagedTableNames.RingOf(table.Name, target.Name)}` against this node; "
                        + "the ring table is then rebuilt, but may forget a recent hotfix, or that a release was aborted").ToException();
                if (staged.FindRing(table, target) is { } ring)
                    rings.Add(target.Name, StagedTables.OpenView(ring));
            }

            IEnumerable<long> aborted = ringTables
                .Where(ring => ring.Group.Reader.RevisionScheme.StagedSinceRevision == next.Table.Staging.StagedSinceRevision)
                .SelectMany(static ring => StagedTables.ReadRingState(ring).Aborted);
            next.Recover(rings, aborted, ringTables.Append(table).Max(static member => member.Group.Reader.Revision));
        }
        finally
        {
            foreach (StagedView ring in rings.Values)
                ring.Dispose();
        }
    }

    private async Task<bool> TryCommitAsync(ServedTable table, ReleaseStateMachine next, CallDeadline deadline)
    {
        ProposalOutcome outcome =
            await gate.AwaitAndConfirmWitnessLeaseAsync(
                gate.GetWritable(table).Group.ProposeAsync(next.ToCommand(), deadline.Token), deadline);
        ReplicatedResult result = outcome.ResultOrThrow<ReplicatedResult>(deadline);
        if (!result.IsApplied)
            return false;
        foreach (ReleaseEvent entry in next.NewEvents)
            LogEvent(table.Name, entry.Kind, entry.Release, entry.Ring, entry.Message);
        Committed.Raise();
        return true;
    }

    [LoggerMessage(LogLevel.Information, "Release step in table {Table}: {Step} (release {Release}, ring '{Ring}') {Reason}")]
    private partial void LogEvent(string table, ReleaseEvent.Types.Kind step, long release, string ring, string reason);
}
