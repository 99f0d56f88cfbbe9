using System.Diagnostics.Metrics;
using Regatta.Server.Releases;
using Regatta.Server.Releases.Steps;

namespace Regatta.Node.Metrics;

/// <summary>Defines the metrics of staged releases, as part of <see cref="NodeMetrics"/>.</summary>
internal static class ReleaseGauges
{
    public static void AddTo(Meter meter, ReleaseHealth releases)
    {
        meter.CreateObservableGauge(
            "regatta_release_rings", () => releases.All().Select(static one => new Measurement<int>(one.RingsReached, Table(one))), null,
            "Number of rings that the release in progress has reached, or 0 if there is none. Leader site only.");
        meter.CreateObservableGauge(
            "regatta_release_blocked", () => releases.All().SelectMany(Blocked), null,
            "1 if the release is stuck for the given reason: deadline, interrupted or ring_not_updated. Leader site only.");
        meter.CreateObservableGauge(
            "regatta_release_aborted", () => releases.All().Select(static one => Flag(one.WasJustAborted, Table(one))), null,
            "1 if the table's latest release was aborted within the last hour. Leader site only.");
        meter.CreateObservableGauge(
            "regatta_release_webhook_failing",
            () => releases.All().Select(static one => Flag(one.Decision.Webhook is { Problem.Length: > 0 }, Table(one))), null,
            "1 if the latest attempt to deliver an event to the table's webhook failed. Leader site only.");
        meter.CreateObservableGauge(
            "regatta_release_webhook_dropped", () => releases.All().Select(Dropped), null,
            "Number of events that the table's webhook did not accept before they left the release log. Leader site only.");
    }

    private static Measurement<long> Dropped(ReleaseProgress release) =>
        new(WebhookQueue.StatusOf(release.Decision)?.Dropped ?? 0, Table(release));

    private static IEnumerable<Measurement<int>> Blocked(ReleaseProgress release) =>
    [
        Flag(release.IsOverdue, Table(release), new("reason", "deadline")),
        Flag(release.IsInterrupted, Table(release), new("reason", "interrupted")),
        Flag(release.HasOutdatedRing, Table(release), new("reason", "ring_not_updated")),
    ];

    private static Measurement<int> Flag(bool isSet, params KeyValuePair<string, object?>[] labels) => new(isSet ? 1 : 0, labels);

    private static KeyValuePair<string, object?> Table(ReleaseProgress release) => new("table", release.Decision.Table);
}
