using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Sites.Reports;

/// <summary>
/// Sends this site's health report and those of its downstream sites to the upstream, as deltas. The upstream keeps no state per sender,
/// and simply replies with the deltas that it could not apply. So either side can restart or be replaced at any time. Not thread-safe.
/// </summary>
/// <param name="send">Calls the upstream.</param>
internal sealed class ReportSender(LatestReports latest, Func<ReportBatch, CancellationToken, Task<ReportReceipt>> send, TimeProvider time)
{
    /// <summary>
    /// The timeout of one call to the upstream. The call reuses the replication connection, so it needs only one round trip.
    /// </summary>
    public static readonly TimeSpan Timeout = TimeSpan.FromSeconds(3);

    private const int BatchBytes = 128 << 10;
    private const int MostBatches = 32;

    // How often an unchanged report is resent in full. The receiver filters a report by table permissions before storing it, so it needs a
    // new copy after those permissions change.
    private static readonly TimeSpan EditionLifetime = TimeSpan.FromMinutes(1);

    private readonly Dictionary<ByteString, (ulong Edition, TimeSpan Made)?> _delivered = [];
    private (SiteReport? Report, TimeSpan Made) _edition;

    // The upstream node's clock reading from its last reply, and the local time at which that reply arrived.
    private (ClockReading? Reading, TimeSpan Arrived) _clock;

    /// <summary>The id of the site that receives the reports, updated from each reply. Empty if unknown.</summary>
    public ByteString Upstream { get; set; } = ByteString.Empty;

    /// <summary>
    /// Fills in the remaining fields of this site's report, and queues it for <see cref="SendAsync"/>. Do not modify the report afterwards.
    /// </summary>
    /// <param name="made">When the report was made, on the clock of <see cref="LatestReports.Now"/>.</param>
    public void AddOwn(SiteReport report, TimeSpan made)
    {
        report.Upstream = report.Leads ? ByteString.Empty : Upstream;
        // The edition identifies the full report that later deltas build on. A delta cannot carry per-table staleness, so a report that
        // lists stale tables gets edition 0, which is always sent in full.
        report.Edition = report.Stalest.Count > 0 ? 0 : EditionOf(report, made);
        latest.AddOwn(report, made);
    }

    /// <summary>Sends the reports that the upstream lacks. If sending throws, the next call sends the undelivered reports again.</summary>
    /// <returns>The upstream's receipt for the last batch, or null if there was nothing to send.</returns>
    public async Task<ReportReceipt?> SendAsync(CancellationToken cancellationToken)
    {
        foreach (ByteString evicted in _delivered.Keys.Where(site => latest.Find(site) is null))
            _delivered.Remove(evicted);
        ReportReceipt? receipt = null;
        Queue<DatedReport> pending = Pending();
        for (int batches = 0; pending.Count > 0 && batches < MostBatches; batches++)
        {
            ByteString? receiver = _clock.Reading?.Clock;
            receipt = await SendBatchAsync(pending, cancellationToken);
            // Recompute which reports to send if the upstream needs some resent, or if a different upstream node answered than last time.
            // Do this at most twice, because a load balancer might pick a new node for every call.
            if (batches < 2 && (receipt.UnknownSites.Count > 0 || _clock.Reading?.Clock != receiver))
                pending = Pending();
        }

        return receipt;
    }

    private ulong EditionOf(SiteReport report, TimeSpan made)
    {
        if (_edition.Report is { } last && made - _edition.Made < EditionLifetime
            && ReportDeltas.CanRenew(last, new SiteReport(report) { Edition = last.Edition }))
            return last.Edition;
        _edition = (report, made);
        return (ulong)Random.Shared.NextInt64(1, long.MaxValue);
    }

    /// <summary>
    /// Returns the undelivered reports. The sites that have waited longest come first, so that none is starved on a slow link.
    /// </summary>
    private Queue<DatedReport> Pending() => new(latest.Stored.Where(one => one.GoesUp && one.Made > Delivered(one)).OrderBy(Delivered));

    private TimeSpan Delivered(DatedReport site) => _delivered.GetValueOrDefault(site.Report.Id)?.Made ?? TimeSpan.MinValue;

    private async Task<ReportReceipt> SendBatchAsync(Queue<DatedReport> pending, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(Timeout, time, cancellationToken);
        TimeSpan now = latest.Now;
        ReportBatch batch = new() { Delta = new ReportDelta(), PathEditions = { latest.PathFrom(Upstream).Editions() } };
        if (_clock is ({ } reading, var arrived))
            batch.NotBefore = new ClockReading(reading) { Ms = reading.Ms + (long)(now - arrived).TotalMilliseconds };
        List<DatedReport> sent = [];
        for (int bytes = 0; bytes < BatchBytes && pending.TryDequeue(out DatedReport? one); sent.Add(one))
            bytes += batch.Delta.Add(one, _delivered.GetValueOrDefault(one.Report.Id)?.Edition == one.Report.Edition, now);

        ReportReceipt receipt = await send(batch, limit.Token);
        foreach (DatedReport one in sent)
            _delivered[one.Report.Id] = (one.Report.Edition, one.Made);
        foreach (ByteString site in receipt.UnknownSites)
            _delivered.Remove(site);
        if (receipt.Answered is { Clock.Length: <= 16 } answered && receipt.Site.Length <= 16)
        {
            // If a different upstream node has answered, resend all reports. Otherwise it would never get the last report of a site that
            // has gone silent. It also had to estimate the ages of the reports just sent, because they were not dated by its clock.
            if (answered.Clock != _clock.Reading?.Clock)
                _delivered.Clear();
            (_clock, Upstream) = ((new ClockReading { Clock = answered.Clock, Ms = answered.Ms }, latest.Now), receipt.Site);
        }

        latest.AddAnswers(receipt.Path, now);
        return receipt;
    }
}
