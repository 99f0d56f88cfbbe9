using Google.Protobuf;
using Google.Protobuf.Collections;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;

namespace Regatta.Server.Sites.Reports;

/// <summary>Receives health reports from downstream sites, and answers their queries about other sites. Thread-safe.</summary>
/// <remarks>
/// Reports reveal information about tables: their revisions and hashes, and how clients reacted to releases. If a site is not allowed to
/// store a table, that table's information is removed from the reports that the site sends and receives.
/// </remarks>
internal sealed class DownstreamReports(
    LatestReports latest, SiteReports reports, PeerReports peers, UpstreamReports upstream, TablePositions positions,
    SiteLeadership leadership, Authorizer access, SitePlacements placements, RelayConsents consents, TimeProvider time)
{
    // Larger reports are dropped, so that one downstream site cannot push a relay's batch over the upstream's request size limit.
    private const int MostReportBytes = 256 << 10;

    private const int RenewalBytes = 128;

    // Shorter than the caller's own timeout, so that a relay that is cut off from its upstream still returns the reports that it has.
    private static readonly TimeSpan UpstreamPatience = TimeSpan.FromSeconds(1);

    private readonly ByteString _site = CommandMessages.Id(leadership.Site);

    /// <summary>
    /// Stores a batch of reports without calling any other node. The cost depends on the size of the batch, not on the number of sites.
    /// </summary>
    /// <exception cref="InvalidDataException">The batch is malformed.</exception>
    public ReportReceipt Take(Call call, ReportBatch batch)
    {
        ReportDelta delta = batch.Delta ?? throw new InvalidDataException("the batch has no reports");
        // Accept reports only for sites that the caller is allowed to represent, because staged releases depend on them. A forged report
        // could block a release, and an old report passed off as current could let a release advance.
        Func<Guid, string, bool> isBelow = placements.SitesBelow(call);
        Retain(delta.Reports, report => report.CalculateSize() <= MostReportBytes && MayReplace(report.Id) && IsBelow(report));
        Retain(delta.Renewals, renewal => MayReplace(renewal.Site));
        Retain(delta.Reports, report => consents.Allows(call, report));
        // A renewal says that a site's stored report is still current. Accept it only if that report permits the caller to relay for the
        // site. Otherwise, ask the caller for the full report, because a newer one might give that permission.
        HashSet<ByteString> unproven = [.. delta.Renewals.Select(static renewal => renewal.Site)
            .Where(site => latest.Find(site) is { } known && !consents.Allows(call, known.Report))];
        Retain(delta.Renewals, renewal => !unproven.Contains(renewal.Site));
        Redact(call, delta.Reports);
        ReportSource? source = SourceOf(call);
        // The leader site sends its report only downstream.
        foreach (SiteReport report in delta.Reports)
            report.Leads &= source is null;
        ReportReceipt receipt = new()
        {
            Site = _site,
            Epoch = CommandMessages.Of(leadership.Latest),
            UnknownSites = { latest.AddPushed(batch, ReportSender.Timeout, source), unproven },
            Path = ReportDeltas.Of(latest.PathFrom(_site), batch.PathEditions, latest.Now),
            Answered = latest.ReadClock(),
            TimeMs = time.GetUtcNow().ToUnixTimeMilliseconds(),
        };
        Redact(call, receipt.Path.Reports);
        return receipt;

        bool MayReplace(ByteString site) => site != _site && (latest.Find(site) is not { } known || IsBelow(known.Report));

        bool IsBelow(SiteReport report) => isBelow(CommandMessages.Id(report.Id), report.Name);
    }

    public async Task<ReportList> ListAsync(Call call, ReportQuery query)
    {
        positions.Want(query.WantedTables);
        await reports.FetchAsync(UpstreamPatience, call.Cancellation);
        // The reply is a copy of all reports that the caller lacks, however small the query is. It shares their texts, so a
        // quarter is reserved. That always fits into the port's default budget.
        HashSet<ulong> known = [.. query.Editions.Where(static edition => edition != 0)];
        await call.Memory.TakeReplyAsync(
            latest.Stored.Sum(one => known.Contains(one.Report.Edition) ? RenewalBytes : one.Bytes / 4), call.Cancellation);
        ReportList list = new() { Delta = peers.Answer(query), IsPartial = upstream.IsPartial };
        Redact(call, list.Delta.Reports);
        return list;
    }

    private static void Retain<T>(RepeatedField<T> items, Func<T, bool> keeps)
    {
        T[] kept = [.. items.Where(keeps)];
        items.Clear();
        items.AddRange(kept);
    }

    private ReportSource? SourceOf(Call call) => call.Site is { } site && !placements.IsTrusted(site)
        ? new ReportSource(string.Join('\0', [site.Name, .. site.Groups]), placements.IsRelay(site))
        : null;

    private void Redact(Call call, RepeatedField<SiteReport> sites)
    {
        Func<string, bool> mayHave = access.TablesOf(call);
        foreach (SiteReport site in sites)
        {
            Retain(site.Positions, position => mayHave(position.Table));
            Retain(site.Feedback, feedback => feedback.Served is { } served && mayHave(served.Table));
        }
    }
}
