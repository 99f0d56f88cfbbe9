using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Health.Reports;

/// <summary>
/// Sends this site's health report and those of its downstream sites to the upstream, as deltas. The upstream keeps no state per sender,
/// and simply replies with the deltas that it could not apply. So either side can restart or be replaced at any time. Not thread-safe.
/// </summary>
/// <param name="send">Calls the upstream.</param>
internal sealed class HealthReportSender(
    HealthReportCache latest, Func<ReportBatch, CancellationToken, Task<ReportReceipt>> send, TimeProvider time)
{
    /// <summary>The call reuses the replication connection, so it needs only one round trip.</summary>
    public static readonly TimeSpan SendTimeout = TimeSpan.FromSeconds(3);

    private const int MaxBatchBytes = 128 << 10;
    private const int MaxBatches = 32;

    // How often an unchanged report is resent in full. The receiver filters a report by table permissions before storing it, so it needs a
    // new copy after those permissions change.
    private static readonly TimeSpan FullResendInterval = TimeSpan.FromMinutes(1);

    private readonly Dictionary<ByteString, (ulong Edition, TimeSpan CreatedAt)?> _deliveredBySite = [];
    private (SiteReport? Report, TimeSpan CreatedAt) _lastFullReport;

    // The upstream node's clock reading from its last reply, and the local time at which that reply arrived.
    private (ClockReading? Reading, TimeSpan ReceivedAt) _upstreamClock;

    /// <summary>The id of the site that receives the reports, updated from each reply. Empty if unknown.</summary>
    public ByteString UpstreamSiteId { get; set; } = ByteString.Empty;

    /// <summary>
    /// Fills in the remaining fields of this site's report, and queues it for <see cref="SendAsync"/>. Do not modify the report afterwards.
    /// </summary>
    /// <param name="createdAt">When the report was made, on the clock of <see cref="HealthReportCache.Uptime"/>.</param>
    public void AddLocal(SiteReport report, TimeSpan createdAt)
    {
        report.Upstream = report.Leads ? ByteString.Empty : UpstreamSiteId;
        // The edition identifies the full report that later deltas build on. A delta cannot carry per-table staleness, so a report that
        // lists stale tables gets edition 0, which is always sent in full.
        report.Edition = report.Stalest.Count > 0 ? 0 : EditionOf(report, createdAt);
        latest.AddLocal(report, createdAt);
    }

    /// <summary>Sends the reports that the upstream lacks. If sending throws, the next call sends the undelivered reports again.</summary>
    /// <returns>The upstream's receipt for the last batch, or null if there was nothing to send.</returns>
    public async Task<ReportReceipt?> SendAsync(CancellationToken cancellationToken)
    {
        foreach (ByteString evicted in _deliveredBySite.Keys.Where(site => latest.Find(site) is null))
            _deliveredBySite.Remove(evicted);
        ReportReceipt? receipt = null;
        Queue<TimestampedReport> pending = GetPending();
        for (int batches = 0; pending.Count > 0 && batches < MaxBatches; batches++)
        {
            ByteString? receiver = _upstreamClock.Reading?.Clock;
            receipt = await SendBatchAsync(pending, cancellationToken);
            // Recompute which reports to send if the upstream needs some resent, or if a different upstream node answered than last time.
            // Do this at most twice, because a load balancer might pick a new node for every call.
            if (batches < 2 && (receipt.UnknownSites.Count > 0 || _upstreamClock.Reading?.Clock != receiver))
                pending = GetPending();
        }

        return receipt;
    }

    private ulong EditionOf(SiteReport report, TimeSpan createdAt)
    {
        if (_lastFullReport.Report is { } last && createdAt - _lastFullReport.CreatedAt < FullResendInterval
            && ReportDeltas.CanSendAsDelta(last, new SiteReport(report) { Edition = last.Edition }))
            return last.Edition;
        _lastFullReport = (report, createdAt);
        return (ulong)Random.Shared.NextInt64(1, long.MaxValue);
    }

    /// <summary>
    /// Returns the undelivered reports. The sites that have waited longest come first, so that none is starved on a slow link.
    /// </summary>
    private Queue<TimestampedReport> GetPending() =>
        new(latest.AllReports.Where(entry => entry.ShouldForward && entry.CreatedAt > LastDeliveredReportCreatedAt(entry))
            .OrderBy(LastDeliveredReportCreatedAt));

    private TimeSpan LastDeliveredReportCreatedAt(TimestampedReport site) =>
        _deliveredBySite.GetValueOrDefault(site.Report.Id)?.CreatedAt ?? TimeSpan.MinValue;

    private async Task<ReportReceipt> SendBatchAsync(Queue<TimestampedReport> pending, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(SendTimeout, time, cancellationToken);
        TimeSpan now = latest.Uptime;
        ReportBatch batch = new() { Delta = new ReportDelta(), PathEditions = { latest.UpstreamPathFrom(UpstreamSiteId).Editions() } };
        if (_upstreamClock is ({ } reading, var receivedAt))
            batch.NotBefore = new ClockReading(reading) { Ms = reading.Ms + (long)(now - receivedAt).TotalMilliseconds };
        List<TimestampedReport> sent = [];
        for (int bytes = 0; bytes < MaxBatchBytes && pending.TryDequeue(out TimestampedReport? entry); sent.Add(entry))
            bytes += batch.Delta.Add(entry, _deliveredBySite.GetValueOrDefault(entry.Report.Id)?.Edition == entry.Report.Edition, now);

        ReportReceipt receipt = await send(batch, limit.Token);
        foreach (TimestampedReport entry in sent)
            _deliveredBySite[entry.Report.Id] = (entry.Report.Edition, entry.CreatedAt);
        foreach (ByteString site in receipt.UnknownSites)
            _deliveredBySite.Remove(site);
        if (receipt.Answered is { Clock.Length: <= 16 } remoteClock && receipt.Site.Length <= 16)
        {
            // If a different upstream node has answered, resend all reports. Otherwise it would never get the last report of a site that
            // has gone silent. It also had to estimate the ages of the reports just sent, because they were not dated by its clock.
            if (remoteClock.Clock != _upstreamClock.Reading?.Clock)
                _deliveredBySite.Clear();
            (_upstreamClock, UpstreamSiteId) =
                ((new ClockReading { Clock = remoteClock.Clock, Ms = remoteClock.Ms }, latest.Uptime), receipt.Site);
        }

        latest.AddFetched(receipt.Path, now);
        return receipt;
    }
}
