using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.RaftLog;

namespace Regatta.Server.Sites.Reports;

/// <summary>
/// Sends this site's report and those of its downstream sites to the upstream, as deltas. The upstream keeps no state about the sender: it
/// names the renewals that it cannot use. So either side may restart or be replaced at any time. Not thread-safe.
/// </summary>
/// <param name="send">Calls the upstream.</param>
internal sealed class ReportSender(LatestReports latest, Func<ReportBatch, CancellationToken, Task<ReportReceipt>> send, TimeProvider time)
{
    /// <summary>Of one call. It shares the connection on which changes arrive, so it takes one round trip.</summary>
    public static readonly TimeSpan Timeout = TimeSpan.FromSeconds(3);

    private const int BatchBytes = 128 << 10;
    private const int MostBatches = 32;

    // How often a report is sent in full. A stored copy omits the tables that its holder was not allowed to have, which may change.
    private static readonly TimeSpan EditionLifetime = TimeSpan.FromMinutes(1);

    private readonly Dictionary<ByteString, DatedReport> _delivered = [];
    private (SiteReport? Report, TimeSpan Made) _edition;

    // The clock of the upstream's node in its last receipt, and when that arrived.
    private (ClockReading? Reading, TimeSpan Arrived) _clock;

    /// <summary>The id of the site that gets the reports. Each receipt corrects it. Empty: not known.</summary>
    public ByteString Upstream { get; set; } = ByteString.Empty;

    /// <summary>Completes a report of this site, and keeps it for <see cref="SendAsync"/>. Do not change it afterwards.</summary>
    /// <param name="made">On the clock of <see cref="LatestReports.Now"/>.</param>
    public void AddOwn(SiteReport report, TimeSpan made)
    {
        report.Upstream = report.Leads ? ByteString.Empty : Upstream;
        // A renewal has no room for the staleness of single tables.
        report.Edition = report.Stalest.Count > 0 ? 0 : EditionOf(report, made);
        latest.AddOwn(report, made);
    }

    /// <summary>Sends the reports that the upstream lacks. Passes on the exceptions of the call; the next one makes up for it.</summary>
    /// <returns>The last receipt; null: there was nothing to send.</returns>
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
            // Only twice: behind a load balancer, every call may reach another node.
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

    /// <summary>The sites that have waited longest come first, so a slow link starves none.</summary>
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
            bytes += batch.Delta.Add(one, _delivered.GetValueOrDefault(one.Report.Id)?.Report.Edition == one.Report.Edition, now);

        ReportReceipt receipt = await send(batch, limit.Token);
        foreach (DatedReport one in sent)
            _delivered[one.Report.Id] = one;
        foreach (ByteString site in receipt.UnknownSites)
            _delivered.Remove(site);
        if (receipt.Answered is { } answered)
        {
            // Another node lacks the last reports of silent sites, and could date the others only roughly.
            if (answered.Clock != _clock.Reading?.Clock)
                _delivered.Clear();
            (_clock, Upstream) = ((answered, latest.Now), receipt.Site);
        }

        latest.AddAnswers(receipt.Path, now);
        return receipt;
    }
}
