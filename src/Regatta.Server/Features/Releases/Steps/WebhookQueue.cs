using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Features.Releases.Steps;

/// <summary>
/// The table's log of release events serves as the queue, so a change to a release and its notification are committed together. An event
/// that is trimmed from the log before delivery counts as dropped. Performs no I/O.
/// </summary>
internal static class WebhookQueue
{
    /// <summary>
    /// A newly added webhook starts with this event and gets no earlier ones. A reconfigured webhook keeps its undelivered events.
    /// </summary>
    public static void Append(Decision decision, ReleaseEvent entry)
    {
        long lastSequence = decision.Log.LastOrDefault()?.Sequence ?? 0;
        entry.Sequence = lastSequence + 1;
        entry.RollbackTo = decision.Releases.FirstOrDefault(release => release.Id == entry.Release)?.RollbackTo ?? 0;
        decision.Log.Add(entry);
        decision.Webhook = decision.Plan.Webhook is null ? null : decision.Webhook ?? new WebhookCursor { Done = lastSequence };
    }

    public static IEnumerable<ReleaseEvent> UndeliveredEvents(Decision decision) =>
        decision.Log.Where(entry => entry.Sequence > decision.Webhook?.Done);

    public static WebhookCursor Advance(WebhookCursor cursor, ReleaseEvent entry) =>
        new() { Done = entry.Sequence, Dropped = CountDroppedBefore(cursor, entry) };

    public static WebhookStatus? GetStatus(Decision decision)
    {
        if (decision.Webhook is not { } cursor)
            return null;
        return new()
        {
            Pending = UndeliveredEvents(decision).Count(),
            Dropped = CountDroppedBefore(cursor, decision.Log[0]),
            Problem = cursor.Problem,
        };
    }

    private static long CountDroppedBefore(WebhookCursor cursor, ReleaseEvent entry) =>
        cursor.Dropped + Math.Max(0, entry.Sequence - cursor.Done - 1);
}
