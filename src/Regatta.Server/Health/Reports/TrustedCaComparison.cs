using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Security;
using Regatta.Server.Leadership;

namespace Regatta.Server.Health.Reports;

/// <summary>Compares the CAs that nodes trust for connections between sites with those of the leader site. Thread-safe.</summary>
internal sealed class TrustedCaComparison(CertificateStore certificates, HealthReportCache latest, SiteLeadership leadership)
    : IReportPart
{
    // A node with more CAs reports none. That keeps reports small, and a part of the list would look like missing CAs.
    private const int MaxReportedCas = 32;

    public void AddToNodeReport(NodeHealth report) => report.Authorities.AddRange(GetLocal());

    public void AddToSiteReport(SiteReport report, NodeReports nodes) =>
        report.Authorities.AddRange(Merge(nodes.All.Select(static node => node.Authorities)));

    public TrustedAuthority[] GetLocal()
    {
        if (certificates.Current.CaFingerprints is not { Length: <= MaxReportedCas } fingerprints)
            return [];
        return [.. fingerprints.Select(static ca => new TrustedAuthority { Fingerprint = ca.Fingerprint, IsForJoins = ca.IsForJoins })];
    }

    /// <summary>Whether the leader site reports other CAs than this node has. Reports are not signed, so this is only a hint.</summary>
    public bool DifferFromLeaderSite() =>
        latest.UpstreamPathFrom(CommandProtoMapper.Id(leadership.SiteId))
            is [_, .., { Report: { Leads: true, Authorities: [_, ..] remote } } leader]
        && latest.IsRecent(leader) && !remote.ToHashSet().SetEquals(GetLocal());

    /// <summary>Merges the lists of a site's nodes. An empty list means that the node's CAs are unknown.</summary>
    public static IEnumerable<TrustedAuthority> Merge(IEnumerable<IReadOnlyList<TrustedAuthority>> nodes)
    {
        IReadOnlyList<TrustedAuthority>[] lists = [.. nodes.Where(static node => node.Count > 0)];
        return lists.SelectMany(static node => node).CountBy(static ca => ca)
            .Select(count => new TrustedAuthority(count.Key) { IsPartial = count.Value < lists.Length });
    }

    /// <summary>Names each CA that some node of the leader site has, and some node of the site lacks.</summary>
    /// <remarks>A site without any join CA does not talk to joined sites, so it lacks none.</remarks>
    public static IEnumerable<string> DescribeMissing(SiteReport site, SiteReport leaderSite) =>
        leaderSite.Authorities.Take(2 * MaxReportedCas)
            .Where(needed => site.Authorities.Any(ca => ca.IsForJoins == needed.IsForJoins)
                && !site.Authorities.Any(ca => ca.Fingerprint == needed.Fingerprint && !ca.IsPartial))
            .Select(static ca =>
                $"a node lacks a {(ca.IsForJoins ? "join CA" : "CA")} of the leader site (SHA-256 fingerprint {ca.Fingerprint:X16}...)");
}
