using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Security.Connections;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Features.Releases.Records;
using Regatta.Server.Features.Releases.Steps;
using Regatta.Server.Features.Releases.Webhooks;

namespace Regatta.Server.Features.Releases;

/// <summary>An instance runs on the table's Raft leader, and lasts for one term. Not thread-safe.</summary>
/// <remarks>
/// HTTP requests run in the background, but only <c>StepAsync</c> commits their results. <c>ReleaseController</c> calls it between its own
/// updates of the release state, so their commits never conflict.
/// </remarks>
internal sealed class WebhookDelivery(
    ServedTable table, StagedTables staged, ReleaseStateCommitter decisions, ReleaseQueries queries, WebhookClient client,
    CallDeadlinePool deadlines, TimeProvider time) : IAsyncDisposable
{
    private static readonly TimeSpan CommitTimeout = TimeSpan.FromSeconds(5);

    private readonly CancellationTokenSource _cancellation = new();
    private readonly RetryGate _retryGate = new(new Backoff(TimeSpan.FromSeconds(1), TimeSpan.FromMinutes(1), Random.Shared));
    private (Decision Initial, Task<WebhookCursor> Sending)? _inFlightDelivery;
    private long _attemptedPlanRevision;

    /// <summary>
    /// Commits the result of the last delivery, and starts the next if one is due. Does not wait for the webhook's response.
    /// </summary>
    /// <exception cref="ServerException">A result could not be committed. The next call tries again.</exception>
    public async Task StepAsync(CancellationToken stopping)
    {
        if (staged.GetDecision(table) is not { } decision || RingTableReconciler.IsBeingRemoved(table, decision))
            return;
        if (_inFlightDelivery is ({ } initial, { IsCompleted: true } sending))
        {
            WebhookCursor cursor = await sending;
            if (CanRecordResult(decision, initial) && !cursor.Equals(initial.Webhook))
            {
                if (AreRingsBeingCopied(decision))
                    return;
                decision = await CommitCursorAsync(initial, cursor, stopping);
            }

            if (cursor.Problem.Length == 0)
                _retryGate.RecordSuccess();
            else
                _retryGate.RecordFailure(time);
            (_inFlightDelivery, _attemptedPlanRevision) = (null, initial.Planned);
        }

        // Skip the backoff if the plan has changed, because the new plan might correct the URL.
        bool isDue = _attemptedPlanRevision != decision.Planned || _retryGate.CanRetry(time);
        if (_inFlightDelivery is null && isDue && WebhookQueue.UndeliveredEvents(decision).Any())
            _inFlightDelivery = (decision, Task.Run(() => client.SendAsync(decision, _cancellation.Token), CancellationToken.None));
    }

    public async ValueTask DisposeAsync()
    {
        await _cancellation.CancelAsync();
        await (_inFlightDelivery?.Sending ?? Task.CompletedTask).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        _cancellation.Dispose();
    }

    /// <summary>
    /// Whether the result of a delivery can still be recorded. Returns false if the stored delivery progress has changed since the delivery
    /// began, or if staged releases were turned off and on again, which starts a new release log.
    /// </summary>
    /// <param name="initial">The release state at the start of the delivery.</param>
    private bool CanRecordResult(Decision decision, Decision initial) =>
        initial.Webhook.Equals(decision.Webhook) && initial.Mark >= table.Group.Reader.RevisionScheme.StagedSinceRevision;

    /// <summary>Whether some sites are still fetching their ring's copy of the table after the first <c>release init</c>.</summary>
    /// <remarks>
    /// Until that copy arrives, their clients watch the staged table itself, and a write to it would end those watches. Saving the result
    /// of a delivery is such a write, so it must wait. See docs/design/releases.md#what-readers-see.
    /// </remarks>
    private bool AreRingsBeingCopied(Decision decision) => decision.Mark == table.Group.Reader.RevisionScheme.StagedSinceRevision
        && queries.GetStatus(table, decision).Rings.SelectMany(static ring => ring.Sites).Any(static site => !site.IsCurrent
            && !site.IsSilent);

    private async Task<Decision> CommitCursorAsync(Decision initial, WebhookCursor cursor, CancellationToken stopping)
    {
        using TimeLimit limit = new(CommitTimeout, time, stopping);
        using CallDeadline deadline = deadlines.StartUnlimited(limit.Token);
        return await decisions.CommitAsync(table, new ReleaseStepAuthor(Name: null, "", time.GetUtcNow()), RecordAsync, deadline);

        Task RecordAsync(ReleaseStateMachine next)
        {
            if (CanRecordResult(next.Decision, initial))
                next.Decision.Webhook = cursor;
            return Task.CompletedTask;
        }
    }
}
