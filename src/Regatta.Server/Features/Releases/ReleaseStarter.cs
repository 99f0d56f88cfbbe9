using System.Runtime.CompilerServices;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Guards;
using Regatta.Server.Features.Releases.Judging;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Leadership;

namespace Regatta.Server.Features.Releases;

/// <summary>The step that starts a release. Start commits its result, and a dry run discards it. Thread-safe.</summary>
internal sealed class ReleaseStarter(
    ReleaseAuthorizer access, ReleaseAdmission admission, ExternalCheckRunner checks, WriteGate gate, TimeProvider time)
{
    // Any reader can ask for a dry run. Readers share a recent probe of the plan's checks, so that they cannot flood the monitoring.
    private static readonly TimeSpan SharedProbeTtl = TimeSpan.FromSeconds(30);

    private readonly ConditionalWeakTable<ServedTable, SharedProbe> _sharedProbes = [];

    /// <param name="compare">Compares the draft with the released content. That is costly, so the cheap checks come first.</param>
    /// <exception cref="ServerException">The release is refused.</exception>
    public async Task ApplyAsync(
        Call call, ServedTable table, ReleaseStateMachine next, StartReleaseRequest request, Func<Task<DraftReview>> compare,
        CallDeadline deadline)
    {
        next.RequireIdle();
        admission.ThrowIfDiskIsLow();
        DraftReview review = await compare();
        DraftChanges draft = review.Draft;
        if (request.DraftRevision != 0 && request.DraftRevision != draft.Revision)
            throw new ServerException(
                ErrorKind.Aborted, "the draft has changed since you reviewed it; nothing was released", WriteOutcome.NotApplied);
        if (draft.Changes.Count == 0)
            throw ServerError.FailedPrecondition(
                $"nothing to release: the draft has no changes; write to '{StagedTableNames.DraftOf(table.Name)}' first").ToException();
        if (draft.GuardViolations.Count > 0 && !request.OverrideGuards)
        {
            throw ReleaseGuardChecks.ViolationError(
                "a guard refused the release; correct the draft, or use --override-guards",
                access.CanReadValues(call, table.Name) ? draft.GuardViolations : ["details require the right to read the whole table"]);
        }

        await (access.CanRelease(call, table.Name) ? ProbeAsync(next.Decision, deadline.Token) : ShareProbeAsync(table, next.Decision));
        Release release = new()
        {
            DraftRevision = draft.Revision,
            Overridden = { draft.GuardViolations },
            IsInsisted = request.Insist,
            Warnings = { review.GetWarnings() },
        };
        next.Start(release, draft.Changes, review.CreateBaseline());
    }

    /// <summary>Makes all checks of a start, for a caller that may read the whole table. Changes nothing.</summary>
    public async Task<StartCheck> DryRunAsync(
        Call call, ServedTable table, StagedView view, StartReleaseRequest request, DraftReview review, CallDeadline deadline)
    {
        ReleaseStepAuthor author = new(access.GetCallerName(call), call.CommitMessage, time.GetUtcNow()) { CanReadValues = true };
        ReleaseStateMachine next = ReleaseStateCommitter.BeginStep(gate.GetWritable(table), view, author);
        StartCheck result = new()
        {
            CanRelease = access.CanRelease(call, table.Name),
            LastStartedRevision = next.Decision.Releases.Max(static release => release.DraftRevision),
        };
        try
        {
            await ApplyAsync(call, table, next, request, () => Task.FromResult(review), deadline);
        }
        catch (ServerException e)
        {
            result.Refusal = e.Message;
        }

        return result;
    }

    private Task ProbeAsync(Decision decision, CancellationToken cancellationToken) =>
        checks.ThrowIfUnusableAsync(decision, cancellationToken);

    /// <summary>Takes no token, because one caller's short deadline must not fail the others. Each check has its own timeout.</summary>
    private Task ShareProbeAsync(ServedTable table, Decision decision)
    {
        if (!_sharedProbes.TryGetValue(table, out SharedProbe? probe) || probe.PlanRevision != decision.Planned
            || time.GetElapsedTime(probe.StartedAt) > SharedProbeTtl)
        {
            probe = new SharedProbe(decision.Planned, time.GetTimestamp(), ProbeAsync(decision, CancellationToken.None));
            _sharedProbes.AddOrUpdate(table, probe);
        }

        return probe.Outcome;
    }

    private sealed record SharedProbe(long PlanRevision, long StartedAt, Task Outcome);
}
