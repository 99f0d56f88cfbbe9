using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Security.Connections;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Releases.Steps;
using Regatta.Server.Releases.Webhooks;

namespace Regatta.Server.Releases;

/// <summary>
/// Delivers one table's release events to its webhook. An instance runs on the Raft leader and lasts for one term. Not thread-safe.
/// </summary>
/// <remarks>
/// HTTP requests run in the background, but only <c>StepAsync</c> commits their results. <c>ReleaseController</c> calls it between its own
/// updates of the release state, so their commits never conflict.
/// </remarks>
internal sealed class WebhookDelivery(
    ServedTable table, StagedTables staged, Decisions decisions, ReleaseQueries queries, WebhookClient client, CallDeadlines deadlines,
    TimeProvider time) : IAsyncDisposable
{
    private static readonly TimeSpan CommitTimeout = TimeSpan.FromSeconds(5);

    private readonly CancellationTokenSource _ending = new();
    private readonly RetryGate _retries = new(new Backoff(TimeSpan.FromSeconds(1), TimeSpan.FromMinutes(1), Random.Shared));
    private (Decision From, Task<WebhookCursor> Sending)? _attempt;
    private long _attemptedPlan;

    /// <summary>
    /// Commits the result of the last delivery, and starts the next if one is due. Does not wait for the webhook's response.
    /// </summary>
    /// <exception cref="ServerException">A result could not be committed. The next call tries again.</exception>
    public async Task StepAsync(CancellationToken stopping)
    {
        if (staged.DecisionOf(table) is not { } decision || RingTables.IsBeingRemoved(table, decision))
            return;
        if (_attempt is ({ } from, { IsCompleted: true } sending))
        {
            WebhookCursor cursor = await sending;
            if (Continues(decision, from) && !cursor.Equals(from.Webhook))
            {
                if (AreRingsBeingCopied(decision))
                    return;
                decision = await CommitAsync(from, cursor, stopping);
            }

            if (cursor.Problem.Length == 0)
                _retries.RecordSuccess();
            else
                _retries.RecordFailure(time);
            (_attempt, _attemptedPlan) = (null, from.Planned);
        }

        // Skip the backoff if the plan has changed, because the new plan might correct the URL.
        bool isDue = _attemptedPlan != decision.Planned || _retries.IsOpen(time);
        if (_attempt is null && isDue && WebhookQueue.Pending(decision).Any())
            _attempt = (decision, Task.Run(() => client.SendAsync(decision, _ending.Token), CancellationToken.None));
    }

    public async ValueTask DisposeAsync()
    {
        await _ending.CancelAsync();
        await (_attempt?.Sending ?? Task.CompletedTask).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        _ending.Dispose();
    }

    /// <summary>
    /// Whether the result of a delivery can still be recorded. Returns false if the stored delivery progress has changed since the delivery
    /// began, or if staged releases were turned off and on again, which starts a new release log.
    /// </summary>
    /// <param name="from">The release state at the start of the delivery.</param>
    private bool Continues(Decision decision, Decision from) =>
        from.Webhook.Equals(decision.Webhook) && from.Mark >= table.Group.Reader.Staging.Since;

    /// <summary>Whether some sites are still fetching their ring's copy of the table after the first <c>release init</c>.</summary>
    /// <remarks>
    /// Until that copy arrives, their clients watch the staged table itself, and a write to it would end those watches. Saving the result
    /// of a delivery is such a write, so it must wait. See docs/design/decisions/0051.
    /// </remarks>
    private bool AreRingsBeingCopied(Decision decision) => decision.Mark == table.Group.Reader.Staging.Since
        && queries.StatusOf(table, decision).Rings.SelectMany(static ring => ring.Sites).Any(static one => !one.IsCurrent && !one.IsSilent);

    private async Task<Decision> CommitAsync(Decision from, WebhookCursor cursor, CancellationToken stopping)
    {
        using TimeLimit limit = new(CommitTimeout, time, stopping);
        using CallDeadline deadline = deadlines.StartUnlimited(limit.Token);
        return await decisions.CommitAsync(table, new Actor(Name: null, "", time.GetUtcNow()), RecordAsync, deadline);

        Task RecordAsync(NextDecision next)
        {
            if (Continues(next.Decision, from))
                next.Decision.Webhook = cursor;
            return Task.CompletedTask;
        }
    }
}
