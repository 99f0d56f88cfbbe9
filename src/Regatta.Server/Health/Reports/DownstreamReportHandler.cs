using Google.Protobuf;
using Google.Protobuf.Collections;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Leadership;

namespace Regatta.Server.Health.Reports;

/// <summary>Receives health reports from downstream sites, and answers their queries about other sites. Thread-safe.</summary>
/// <remarks>
/// Reports reveal information about tables: their revisions and hashes, and how clients reacted to releases. If a site is not allowed to
/// store a table, that table's information is removed from the reports that the site sends and receives.
/// </remarks>
internal sealed class DownstreamReportHandler(
    HealthReportCache latest, SiteHealthQueries reports, PeerReportSync peers, UpstreamReportFetcher upstream,
    TablePositionTracker positions, SiteLeadership leadership, Authorizer access, SitePlacements placements, RelayConsentSigner consents,
    TimeProvider time)
{
    // Larger reports are dropped, so that one downstream site cannot push a relay's batch over the upstream's request size limit.
    private const int MaxReportBytes = 256 << 10;

    private const int UnchangedReportBytes = 128;

    // Shorter than the caller's own timeout, so that a relay that is cut off from its upstream still returns the reports that it has.
    private static readonly TimeSpan UpstreamTimeout = TimeSpan.FromSeconds(1);

    private readonly ByteString _localSiteId = CommandProtoMapper.Id(leadership.SiteId);

    /// <summary>
    /// Stores a batch of reports without calling any other node. The cost depends on the size of the batch, not on the number of sites.
    /// </summary>
    /// <exception cref="InvalidDataException">The batch is malformed.</exception>
    public ReportReceipt Receive(Call call, ReportBatch batch)
    {
        ReportDelta delta = batch.Delta ?? throw new InvalidDataException("the batch has no reports");
        // Accept reports only for sites that the caller is allowed to represent, because staged releases depend on them. A forged report
        // could block a release, and an old report passed off as current could let a release advance.
        Func<Guid, string, bool> mayReportFor = placements.ReportableSites(call);
        Retain(delta.Reports, report => report.CalculateSize() <= MaxReportBytes && MayReplace(report.Id) && MayReportFor(report));
        Retain(delta.Renewals, renewal => MayReplace(renewal.Site));
        Retain(delta.Reports, report => consents.MaySubmitReport(call, report));
        // A renewal says that a site's stored report is still current. Accept it only if that report permits the caller to relay for the
        // site. Otherwise, ask the caller for the full report, because a newer one might give that permission.
        HashSet<ByteString> withoutConsent = [.. delta.Renewals.Select(static renewal => renewal.Site)
            .Where(site => latest.Find(site) is { } stored && !consents.MaySubmitReport(call, stored.Report))];
        Retain(delta.Renewals, renewal => !withoutConsent.Contains(renewal.Site));
        Redact(call, delta.Reports);
        UnprivilegedReportSender? source = SourceOf(call);
        // The leader site sends its report only downstream.
        foreach (SiteReport report in delta.Reports)
            report.Leads &= source is null;
        ReportReceipt receipt = new()
        {
            Site = _localSiteId,
            Epoch = CommandProtoMapper.ToProto(leadership.LatestEpoch),
            UnknownSites = { latest.AddPushed(batch, HealthReportSender.SendTimeout, source), withoutConsent },
            Path = ReportDeltas.Encode(latest.UpstreamPathFrom(_localSiteId), batch.PathEditions, latest.Uptime),
            Answered = latest.GetUptimeReading(),
            TimeMs = time.GetUtcNow().ToUnixTimeMilliseconds(),
        };
        Redact(call, receipt.Path.Reports);
        return receipt;

        bool MayReplace(ByteString site) => site != _localSiteId && (latest.Find(site) is not { } stored || MayReportFor(stored.Report));

        bool MayReportFor(SiteReport report) => mayReportFor(CommandProtoMapper.Id(report.Id), report.Name);
    }

    public async Task<ReportList> ListAsync(Call call, ReportQuery query)
    {
        positions.Track(query.WantedTables);
        await reports.RefreshReportsAsync(UpstreamTimeout, call.Cancellation);
        // The reply is a copy of all reports that the caller lacks, however small the query is. It shares their texts, so a
        // quarter is reserved. That always fits into the port's default budget.
        HashSet<ulong> knownEditions = [.. query.Editions.Where(static edition => edition != 0)];
        await call.ReplyMemory.ReserveAsync(
            latest.AllReports.Sum(stored => knownEditions.Contains(stored.Report.Edition) ? UnchangedReportBytes : stored.MemoryBytes / 4),
            call.Cancellation);
        ReportList list = new() { Delta = peers.Handle(query), IsPartial = upstream.IsSiteListPartial };
        Redact(call, list.Delta.Reports);
        return list;
    }

    private static void Retain<T>(RepeatedField<T> items, Func<T, bool> predicate)
    {
        T[] kept = [.. items.Where(predicate)];
        items.Clear();
        items.AddRange(kept);
    }

    private UnprivilegedReportSender? SourceOf(Call call)
    {
        if (call.CallingSite is { } site && !placements.IsPromotable(site))
            return new UnprivilegedReportSender(string.Join('\0', [site.Name, .. site.Groups]), placements.IsRelay(site));
        return null;
    }

    private void Redact(Call call, RepeatedField<SiteReport> sites)
    {
        Func<string, bool> isAllowed = access.GetReplicableTableFilter(call);
        foreach (SiteReport site in sites)
        {
            Retain(site.Positions, position => isAllowed(position.Table));
            Retain(site.Feedback, feedback => feedback.Served is { } served && isAllowed(served.Table));
        }
    }
}
