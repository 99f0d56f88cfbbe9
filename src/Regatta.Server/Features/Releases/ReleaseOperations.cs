using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.RaftLog;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Guards;
using Regatta.Server.Features.Releases.Judging;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Kv;
using Regatta.Server.Leadership;
using Regatta.Tables;

namespace Regatta.Server.Features.Releases;

/// <summary>
/// Serves the calls that change a staged table. Each is authorized, routed to the leader site, committed to the table's release state, and
/// applied to the ring tables. Thread-safe.
/// </summary>
internal sealed class ReleaseOperations(
    ReleaseAuthorizer access, ReleaseRouter router, ServedTables served, StagedTables staged, ReleaseStateCommitter decisions,
    RingTableUpdater rings, DraftComparison drafts, ReleaseQueries queries, WriteGate gate, ReleaseAdmission admission,
    ExternalCheckRunner checks, StagedTableRestoreGuard restores, TableCatalogue catalogue, Authorizer authorizer,
    ReleaseStarter starter, ISchemaEvaluator evaluator, FreezeCheck freezes, TimeProvider time)
{
    // Not shared with the drafts, so that a reader's dry runs cannot delay a hotfix.
    private readonly SchemaGuard _schemaGuard = new(evaluator);

    public Task<ReleaseStatus> EnableStagingAsync(Call call, InitReleasesRequest request)
    {
        authorizer.AuthorizeTableChange(call, request.Table);
        if (ReleasePlanValidator.Validate(request.Table, request.Plan) is { } problem)
            throw problem.ToException();
        return router.RunAtLeaderSiteAsync(
            call, request.Table, request, (table, deadline) => EnableStagingLocallyAsync(call, table, request.Plan, deadline));
    }

    public Task<RemoveReleasesResponse> DisableStagingAsync(Call call, RemoveReleasesRequest request)
    {
        authorizer.AuthorizeTableChange(call, request.Table);
        return router.RunAtLeaderSiteAsync(call, request.Table, request, async (table, deadline) =>
        {
            await decisions.CommitAsync(table, ActorOf(call), BeginAsync, deadline);
            await WaitForTablesAsync(
                () => !table.Group.Reader.RevisionScheme.IsStaged && !staged.GetRingTables(table).Any(), table, deadline);
            // Catch up with the catalogue, because this node might not have seen the draft's deletion yet.
            if (!(await catalogue.Group.ReadBarrierAsync(deadline.Token)).Succeeded)
                throw deadline.ExpiredError(
                    "staged releases are turned off, but the draft may still exist; check with "
                    + "`regatta table list --all`", WriteOutcome.Applied);
            if (request.DiscardDraft || catalogue.Find(StagedTableNames.DraftOf(table.Name)) is not { } keptDraft
                || table.Group.Reader.RevisionScheme.IsStaged)
                return new RemoveReleasesResponse();
            throw new ServerException(
                ErrorKind.DraftExists,
                $"staged releases are turned off, but the draft '{keptDraft.Name}' was not deleted, "
                + $"because a client has just written to it; copy any keys that you need, "
                + $"then run `regatta table delete {keptDraft.Name}`",
                WriteOutcome.Applied);

            async Task BeginAsync(ReleaseStateMachine next)
            {
                next.BeginUnstaging();
                if (!request.DiscardDraft && drafts.FindDraft(table.Name) is not null)
                    await RequireUnchangedDraftAsync(next);
                call.EndIfDryRun();
            }

            async Task RequireUnchangedDraftAsync(ReleaseStateMachine next)
            {
                DraftChanges draft = await drafts.CompareAsync(next.Table, next.Decision, writes: [], deadline);
                next.Decision.RemovableDraft = draft.Revision;
                if (draft.Changes.Count > 0)
                    throw ServerError.FailedPrecondition(
                        "cannot turn off staged releases: the draft has unreleased changes; "
                        + "release them, or use --discard-draft to lose them").ToException();
            }
        });
    }

    public Task<ReleaseStatus> StartAsync(Call call, StartReleaseRequest request) =>
        CommitStepAsync(call, request.Table, request, (table, next, deadline) =>
        {
            return starter.ApplyAsync(call, table, next, request, CompareAsync, deadline);

            async Task<DraftReview> CompareAsync() =>
                queries.Review(next.Table, next.Decision, await drafts.CompareAsync(next.Table, next.Decision, writes: [], deadline));
        });

    public Task<ReleaseStatus> RollbackAsync(Call call, RollbackRequest request) =>
        CommitStepAsync(call, request.Table, request, (_, next, _) =>
        {
            (long target, List<ValueChange> changes) = ReleaseValueChanges.ForRollback(next.Table, next.Decision, request.To);
            DraftComparison.ThrowIfTooLarge(changes.Count, changes.Sum(static change => (long)change.CalculateSize()));
            next.RollBack(target, changes, request.Now);
            return Task.CompletedTask;
        });

    public Task<ReleaseStatus> ApproveAsync(Call call, ReleaseStepRequest request) => StepAsync(call, request, next =>
    {
        // Once a release has been approved and has moved on, a further approval must name the current ring. Otherwise a retry of the first
        // approval would accidentally approve the next ring too.
        if (request.Ring.Length == 0 && next.Decision is { Phase: ReleasePhase.Baking or ReleasePhase.Paused, IsApproved: false } current
            && current.Log.Any(entry => entry.Kind == ReleaseEvent.Types.Kind.Approved && entry.Release == current.Release))
            throw ConflictError(
                $"the release was already approved, and is now in ring '{current.Ring}'; to approve the next ring too, "
                + $"add --from {current.Ring}");
        next.Approve();
    });

    public Task<ReleaseStatus> PromoteAsync(Call call, ReleaseStepRequest request) =>
        CommitStepAsync(call, request.Table, request, async (table, next, deadline) =>
        {
            ThrowIfOutdated(request, next.Decision);
            if (next.Decision.Rings.FirstOrDefault(ring => ring.Name == next.Decision.Ring) is { } current)
            {
                await rings.TryUpdateAllAsync(table, next.Decision, deadline.Token);
                if (!rings.IsUpToDate(table, next.Decision, current))
                    throw ServerError.Unavailable(
                        $"cannot promote the release past ring '{current.Name}' yet, because it is still being applied to that ring; "
                        + "try again").ToException();
            }

            next.AdvancePastRing();
        });

    public Task<ReleaseStatus> PauseAsync(Call call, ReleaseStepRequest request) => StepAsync(call, request, static next => next.Pause());

    public Task<ReleaseStatus> ResumeAsync(Call call, ReleaseStepRequest request) => StepAsync(call, request, static next => next.Resume());

    public Task<ReleaseStatus> AbortAsync(Call call, ReleaseStepRequest request) => StepAsync(call, request, next =>
    {
        // Require an explicit id to abort a rollback. Otherwise a script that means to abort its own release could accidentally abort the
        // rollback that has replaced it.
        if (request.Release == 0 && next.Decision.IsRollingBack())
        {
            throw ServerError.FailedPrecondition(
                "nothing was aborted: the release in progress is a rollback, "
                + "and aborting it would bring back the changes being rolled back; "
                + $"to abort it anyway, add --release {next.Decision.Release}").ToException();
        }

        next.Abort();
    });

    public Task<ReleaseStatus> HotfixAsync(Call call, HotfixRequest request) =>
        CommitStepAsync(call, request.Table, request, async (table, next, deadline) =>
        {
            if (request.Lift)
            {
                next.LiftHotfixes(request.Keys.Select(static fix => fix.Key));
                return;
            }

            TxnCommand write = new([], [.. request.Keys.Select(static fix => StagedView.PutOrDelete(fix.Key, fix.NewValue()))], []);
            RequestValidation.ThrowIfMalformed(ByteString.CopyFromUtf8(table.Name), write);
            RequestValidation.ThrowIfOverLimits(write, table.RequestLimits);
            next.ThrowIfHotfixesTooLarge(request.Keys);
            await ReleaseGuardChecks.CheckHotfixAsync(next.Decision.Plan, request.Keys, _schemaGuard, deadline.Token);
            // Write to the draft first, so that every release that starts after the hotfix contains it.
            (long revision, bool isMissed) =
                await WriteHotfixToDraftAsync(next.Decision, write with { Origin = ActorOf(call).Origin }, deadline);
            next.ApplyHotfix(request.Keys.Select(fix => new Hotfix(fix) { MissedDraft = isMissed }), revision);
        });

    private static ServerException ConflictError(string message) => new(ErrorKind.Aborted, message, WriteOutcome.NotApplied);

    private async Task<ReleaseStatus> EnableStagingLocallyAsync(Call call, ServedTable table, ReleasePlan plan, CallDeadline deadline)
    {
        if (plan.SecondPerson && access.GetCallerName(call).Length == 0)
            throw ServerError.FailedPrecondition(
                "you must be authenticated to set a release plan that requires a second person's approval; "
                + "set up access rules and use a certificate or token, or remove 'second-person' from the plan").ToException();
        // Store the default, because a plan without the field is lenient.
        if (plan.Guards is { Schemas.Count: > 0, HasLenientJson: false })
            plan.Guards.LenientJson = false;
        await _schemaGuard.ThrowIfInvalidAsync(plan, deadline.Token);
        await admission.AdmitPlanAsync(table.Name, plan, deadline);
        Decision preview = staged.GetDecision(table)?.Clone() ?? new Decision();
        PlanUrls.ReplacePlan(preview, table.Name, plan);
        await checks.ThrowIfUnusableAsync(preview, deadline.Token);
        // The command that turns on staged releases must choose its revision in advance, and fails if concurrent writes reach that revision
        // first. Each retry therefore chooses a revision further ahead.
        long headroom = 0;
        Decision decision = await FindSamePlanAsync(table, plan, deadline)
            ?? await decisions.CommitAsync(table, ActorOf(call), PlanAsync, deadline, enablesStaging: true);
        await WaitForTablesAsync(
            () => served.Snapshot.Find(StagedTableNames.DraftOf(table.Name)) is { IsInitialSyncDone: true }, table, deadline);
        await restores.AbortRunningRestoreAsync(table, deadline);
        await rings.UpdateAllAsync(table, decision, deadline);
        return access.Redact(call, queries.GetStatus(table, decision));

        async Task PlanAsync(ReleaseStateMachine next)
        {
            ServedTable[] existing = await decisions.CatchUpOnRingsAsync(table, deadline);
            if (!next.IsStaged && CheckCanStage(table) is { } error)
                throw error.ToException();
            next.SetPlan(table.Name, plan, existing.Append(table).Max(static member => member.Group.Reader.Revision) + headroom);
            headroom = (headroom * 2) + 1024;
        }
    }

    /// <summary>
    /// Returns the current release state if it already contains this plan, so that repeating <c>release init</c> commits nothing. Returns
    /// null if the plan must be committed. After a restore, even an unchanged plan must be committed, so that a missing draft is recreated.
    /// </summary>
    /// <remarks>
    /// A needless commit is harmful while the table is still being copied for each ring. Readers would see a revision that the copies lack,
    /// so their sessions and watches would end when they switch to a copy.
    /// </remarks>
    private async Task<Decision?> FindSamePlanAsync(ServedTable table, ReleasePlan plan, CallDeadline deadline)
    {
        await decisions.RefreshReleaseStateAsync(table, deadline);
        if (staged.GetDecision(table) is { Phase: ReleasePhase.Idle } current && current.Planned > table.FirstRevision
            && current.Plan.IsSameAs(plan))
            return current;
        return null;
    }

    /// <summary>
    /// Writes a hotfix to the draft. If the disk is full or there is no draft, sets <c>IsMissed</c> in the result instead of failing. The
    /// hotfix still takes effect in the rings, and a later release is refused if it would undo the hotfix.
    /// </summary>
    private async Task<(long Revision, bool IsMissed)> WriteHotfixToDraftAsync(Decision decision, TxnCommand write, CallDeadline deadline)
    {
        // A draft key that is newer than the returned revision counts as edited after the hotfix. If there is no draft, return the hotfix's
        // own revision: a draft that is copied or restored later starts with only older keys.
        if (drafts.FindDraft(decision.Table) is not { } draft)
            return (decision.Mark, true);
        ProposalOutcome outcome =
            await gate.AwaitAndConfirmWitnessLeaseAsync(gate.GetWritable(draft).Group.ProposeAsync(write, deadline.Token), deadline);
        if (outcome.Failure != GroupFailure.DiskFull)
            return (outcome.ResultOrThrow<TxnResult>(deadline).Revision, false);
        await draft.Group.BarrierBeforeWriteAsync(deadline);
        return (draft.Group.Reader.Revision, true);
    }

    private static string FormatAuditDetail(ReleaseEvent? step, Decision decision) => step switch
    {
        null => "no change",
        { Kind: ReleaseEvent.Types.Kind.Lifted } => "hotfix lifted",
        { Kind: ReleaseEvent.Types.Kind.Hotfixed } => $"hotfix {decision.Mark}",
        { Kind: ReleaseEvent.Types.Kind.Started } when decision.FindRelease(step.Release)!.Overridden.Count > 0 =>
            $"release {step.Release}, ring {step.Ring}, guards overridden",
        { Kind: ReleaseEvent.Types.Kind.Started } when decision.FindRelease(step.Release)!.IsInsisted =>
            $"release {step.Release}, ring {step.Ring}, repeats a failed release",
        { Ring: "" } => $"release {step.Release}",
        _ => $"release {step.Release}, ring {step.Ring}",
    };

    private static void ThrowIfOutdated(ReleaseStepRequest request, Decision decision)
    {
        if ((request.Release != 0 && request.Release != decision.Release) || (request.Ring.Length > 0 && request.Ring != decision.Ring))
            throw ConflictError(
                "the current release or ring is not the one that you named; nothing was changed; "
                    + $"see `regatta release status {decision.Table}`");
    }

    private ServerError? CheckCanStage(ServedTable table)
    {
        if (table.IsReadOnlyForImport)
            return ServerError.FailedPrecondition(
                $"cannot turn on staged releases while table '{table.Name}' is being imported; run `regatta migrate finish` first");
        if (table.Group.Reader.LeaseCount > 0)
            return ServerError.FailedPrecondition(
                $"cannot turn on staged releases: table '{table.Name}' has leases, which staged tables do not support; "
                + "move locks and expiring keys to another table, then revoke the leases or let them expire");
        if (drafts.FindDraft(table.Name) is { } draft)
            return new(ErrorKind.DraftExists,
                $"cannot turn on staged releases: an old draft, '{draft.Name}', still exists; "
                + $"delete it first with `regatta table delete {draft.Name}`");
        return null;
    }

    private ReleaseStepAuthor ActorOf(Call call) => new(access.GetCallerName(call), call.CommitMessage, time.GetUtcNow());

    private Task<ReleaseStatus> StepAsync(Call call, ReleaseStepRequest request, Action<ReleaseStateMachine> step) =>
        CommitStepAsync(call, request.Table, request, (_, next, _) =>
        {
            ThrowIfOutdated(request, next.Decision);
            step(next);
            return Task.CompletedTask;
        });

    private Task<ReleaseStatus> CommitStepAsync(
        Call call, string name, IMessage request, Func<ServedTable, ReleaseStateMachine, CallDeadline, Task> step)
    {
        if (request is HotfixRequest hotfix)
            access.AuthorizeHotfix(call, hotfix);
        else
            access.AuthorizeStep(call, name);
        return router.RunAtLeaderSiteAsync(call, name, request, async (table, deadline) =>
        {
            ReleaseStepAuthor actor = ActorOf(call) with { CanReadValues = access.CanReadValues(call, name) };
            // A restore would discard a new release. The steps that stop or undo one must always work.
            CatalogueVersion? admittedAt = request is StartReleaseRequest ? freezes.ThrowIfFrozen(table) : null;
            Decision decision = await decisions.CommitAsync(table, actor, ApplyStepAsync, deadline);
            if (admittedAt is not null)
                freezes.ThrowIfFrozenSince(table, admittedAt.Value);
            await rings.UpdateAllAsync(table, decision, deadline);
            if (request is HotfixRequest or RollbackRequest)
                await restores.AbortRunningRestoreAsync(table, deadline);
            return access.Redact(call, queries.GetStatus(table, decision));

            async Task ApplyStepAsync(ReleaseStateMachine next)
            {
                ReviewCheck.ThrowIfOutdated(request, next.Decision);
                await step(table, next, deadline);
                call.EndIfDryRun();
                // Set the audit detail before the commit, so that it is logged even if the commit's outcome is unknown.
                call.AuditDetail = FormatAuditDetail(next.NewEvents.FirstOrDefault(), next.Decision);
            }
        });
    }

    /// <summary>
    /// Waits for <see cref="RingTableReconciler"/>, possibly on another node, to finish creating or deleting the draft and ring tables.
    /// </summary>
    private async Task WaitForTablesAsync(Func<bool> isDone, ServedTable table, CallDeadline deadline)
    {
        if (!await staged.TryWaitUntilAsync(table.Name, IsDone, time, deadline.Token))
            throw deadline.ExpiredError(
                "the change was accepted, and continues in the background; "
                    + $"see `regatta release status {table.Name}`", WriteOutcome.Applied);

        bool IsDone()
        {
            if (isDone())
                return true;
            if (served.Snapshot.Find(table.Name)?.Incarnation != table.Incarnation)
                throw new ServerException(ErrorKind.Unknown,
                    $"cannot confirm that the command took effect: table '{table.Name}' was replaced or became unavailable on this node; "
                    + "repeat the command");
            return false;
        }
    }
}
