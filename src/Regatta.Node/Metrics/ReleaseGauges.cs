using System.Diagnostics.Metrics;
using Regatta.Server.Features.Releases;
using Regatta.Server.Features.Releases.Steps;

namespace Regatta.Node.Metrics;

internal static class ReleaseGauges
{
    public static void AddTo(Meter meter, ReleaseHealthSummarizer releases)
    {
        meter.CreateObservableGauge(
            "regatta_release_rings",
            () => releases.GetAll().Select(static release => new Measurement<int>(release.RingsReached, TableLabel(release))), null,
            "Number of rings that the release in progress has reached, or 0 if there is none. Leader site only.");
        meter.CreateObservableGauge(
            "regatta_release_blocked", () => releases.GetAll().SelectMany(MeasureBlocked), null,
            "1 if the release is stuck for the given reason: deadline, interrupted or ring_not_updated. Leader site only.");
        meter.CreateObservableGauge(
            "regatta_release_aborted", () => releases.GetAll().Select(static release => Flag(release.WasJustAborted, TableLabel(release))),
            null, "1 if the table's latest release was aborted within the last hour. Leader site only.");
        meter.CreateObservableGauge(
            "regatta_release_webhook_failing",
            () => releases.GetAll()
                .Select(static release => Flag(release.Decision.Webhook is { Problem.Length: > 0 }, TableLabel(release))), null,
            "1 if the latest attempt to deliver an event to the table's webhook failed. Leader site only.");
        meter.CreateObservableGauge(
            "regatta_release_webhook_dropped", () => releases.GetAll().Select(MeasureDropped), null,
            "Number of events that the table's webhook did not accept before they left the release log. Leader site only.");
    }

    private static Measurement<long> MeasureDropped(ReleaseProgress release) =>
        new(WebhookQueue.GetStatus(release.Decision)?.Dropped ?? 0, TableLabel(release));

    private static IEnumerable<Measurement<int>> MeasureBlocked(ReleaseProgress release) =>
    [
        Flag(release.IsOverdue, TableLabel(release), new("reason", "deadline")),
        Flag(release.IsInterrupted, TableLabel(release), new("reason", "interrupted")),
        Flag(release.HasOutdatedRing, TableLabel(release), new("reason", "ring_not_updated")),
    ];

    private static Measurement<int> Flag(bool isSet, params KeyValuePair<string, object?>[] labels) => new(isSet ? 1 : 0, labels);

    private static KeyValuePair<string, object?> TableLabel(ReleaseProgress release) => new("table", release.Decision.Table);
}
