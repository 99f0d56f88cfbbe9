using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Judging;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;

namespace Regatta.Server.Features.Releases;

/// <summary>
/// Serves the status and diff queries for staged tables. Diffs of the draft or of a rollback come from the leader site, everything else
/// from this site's copy. Thread-safe.
/// </summary>
internal sealed class ReleaseQueries(
    ReleaseAuthorizer access, ReleaseRouter router, ServedTables served, StagedTables staged, DraftComparison drafts,
    ReleaseStarter starter, SiteHealthQueries reports, SitePlacements placements, CallDeadlinePool deadlines, TimeProvider time)
{
    private const int PageBytes = 1 << 20;

    // Callers who may not release take turns among themselves, so that their dry runs cannot delay a release.
    private readonly DraftComparison _unprivilegedComparison = drafts.CreateWithOwnWorker();

    // Such a turn includes the calls to the plan's checks, during which all changes stay in memory.
    private SemaphoreSlim UnprivilegedLock { get; } = new(1);

    public async Task<ReleaseStatus> GetStatusAsync(Call call, string name)
    {
        access.AuthorizeStatus(call, name);
        using CallDeadline deadline = deadlines.Start(call);
        ServedTable table = await GetTableAfterBarrierAsync(name, deadline);
        await reports.FetchAsync(call.Cancellation);
        return access.Redact(call, GetStatus(table, staged.GetDecision(table) ?? throw StagedTables.NotStagedError(name).ToException()));
    }

    public ReleaseStatus GetStatus(ServedTable table, Decision decision)
    {
        bool awaitsRecovery = decision.Release != 0 && decision.NeedsRecovery(table.Group.Reader);
        IReadOnlyList<SiteReport> sites = reports.ListWithPositions().Sites;
        ReleaseStatus status = new()
        {
            Table = table.Name,
            Revision = decision.Mark,
            Plan = decision.Plan,
            Phase = decision.Phase,
            Stable = decision.Stable,
            Release = decision.Release,
            Ring = decision.Ring,
            Judgement = decision.Judgement,
            Rings =
            {
                decision.Rings.Select(ring => RingSites.GetStatus(decision, ring, sites, placements.SitesAllowedToStore(table.Name))),
            },
            BakeMs = decision.Ring.Length > 0 ? (ulong)decision.BakeTime().TotalMilliseconds : 0,
            DeadlineMs = decision.DeadlineMs,
            IsStuck = decision.Phase == ReleasePhase.Interrupted || decision.IsOverdue(time.GetUtcNow()),
            IsApproved = decision.IsApproved,
            Releases = { decision.Releases },
            Hotfixes = { decision.Hotfixes },
            Log = { ReleaseTimeline.GetEvents(decision) },
            Webhook = WebhookQueue.GetStatus(decision),
        };
        if (awaitsRecovery)
        {
            status.Phase = ReleasePhase.Interrupted;
            status.Ring = "";
            status.Judgement = null;
            status.IsStuck = true;
        }

        return status;
    }

    public async Task<ReleaseDiff> DiffAsync(Call call, ReleaseDiffRequest request)
    {
        access.AuthorizeDiff(call, request.Table);
        // Compute previews at the leader site. A user reviews the diff before starting a release or a rollback, so it must not be based on
        // stale data.
        if (!request.HasRelease)
            return await router.RunAtLeaderSiteAsync(call, request.Table, request, (_, routed) => DiffLocallyAsync(call, request, routed));
        using CallDeadline deadline = deadlines.Start(call);
        return await DiffLocallyAsync(call, request, deadline);
    }

    public DraftReview Review(StagedView table, Decision decision, DraftChanges draft) =>
        new(table, decision, draft, reports.ListWithPositions().Sites, placements.SitesAllowedToStore(decision.Table));

    private async Task<ReleaseDiff> DiffLocallyAsync(Call call, ReleaseDiffRequest request, CallDeadline deadline)
    {
        ServedTable table = await GetTableAfterBarrierAsync(request.Table, deadline);
        using StagedView view = StagedTables.OpenView(table);
        Decision decision = view.ReadDecision() ?? throw StagedTables.NotStagedError(request.Table).ToException();
        if (request.HasRollbackTo)
        {
            (long target, List<ValueChange> changes) = ReleaseValueChanges.ForRollback(view, decision, request.RollbackTo);
            return new ReleaseDiff(ToPage(changes, request)) { RollbackTo = target };
        }

        if (request.HasRelease)
        {
            if (decision.FindRelease(request.Release) is null)
            {
                throw ServerError.NotFound(
                    $"release {request.Release} does not exist, or is no longer kept; "
                    + $"`regatta release log {decision.Table}` shows recent releases").ToException();
            }

            return ToPage(view.ReadChanges(request.Release), request);
        }

        try
        {
            if (access.CanRelease(call, request.Table))
                return await DiffDraftAsync(drafts);
            await UnprivilegedLock.WaitAsync(deadline.Token);
            try
            {
                return await DiffDraftAsync(_unprivilegedComparison);
            }
            finally
            {
                UnprivilegedLock.Release();
            }
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError("the draft could not be compared in time; set a later deadline");
        }

        async Task<ReleaseDiff> DiffDraftAsync(DraftComparison comparison)
        {
            DraftChanges draft = await comparison.CompareAsync(view, decision, request.DraftWrites, deadline);
            ReleaseDiff page = ToPage(draft.Changes, request);
            page.DraftRevision = draft.Revision;
            page.Violations.AddRange(draft.GuardViolations);
            DraftReview review = Review(view, decision, draft);
            page.Warnings.AddRange(review.GetWarnings());
            page.RepeatedFailure = review.PastFailures.RepeatMessage ?? "";
            foreach (ValueChange change in page.Changes)
                change.HasFailed = review.PastFailures.Keys.Contains(change.Key);
            if (request.CheckStart is { } start)
                page.StartCheck = await starter.DryRunAsync(call, table, view, start, review, deadline);
            return page;
        }
    }

    private static ReleaseDiff ToPage(IReadOnlyList<ValueChange> changes, ReleaseDiffRequest request)
    {
        ReleaseDiff page = new() { Counts = changes.CountChanges() };
        long bytes = 0;
        foreach (ValueChange change in changes.SkipWhile(change => change.Key.Span.SequenceCompareTo(request.AfterKey.Span) <= 0))
        {
            bytes += change.CalculateSize();
            page.More = page.Changes.Count > 0 && (bytes > PageBytes || page.Changes.Count == request.Limit);
            if (page.More)
                break;
            page.Changes.Add(change);
        }

        return page;
    }

    private async Task<ServedTable> GetTableAfterBarrierAsync(string name, CallDeadline deadline)
    {
        ServedTable table = served.Get(ByteString.CopyFromUtf8(name));
        await table.Group.ReadBarrierOrThrowAsync(deadline);
        return table;
    }
}
