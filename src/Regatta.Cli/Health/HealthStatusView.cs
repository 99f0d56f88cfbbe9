using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Cli.Health;

internal sealed record HealthFindingView(SiteReport Site, HealthFinding Finding, (string Advice, string Command) NextStep)
{
    public bool IsProblem => Finding.Kind < Kind.Unchecked;

    public string Message => Finding.Detail.Length > 0 ? $"{Finding.Message} ({Finding.Detail})" : Finding.Message;
}

/// <summary>
/// A site's current status, prepared for display. A value is null if it is unknown, or if the site's last report is too old to be trusted.
/// </summary>
internal sealed record SiteStatusView(SiteReport Report, bool IsLocal)
{
    public Kind? WorstFinding { get; } = Report.Findings.Min(static finding => (Kind?)finding.Kind);

    public bool HasFreshReport => WorstFinding is not (Kind.SiteSilent or Kind.NoReport);

    /// <summary>Whether the site has ever sent a report. If it has not, the state of its backups and certificates is unknown.</summary>
    public bool HasReported => Report.Endpoint.Length > 0;

    public string? Role
    {
        get
        {
            if (Report.Leads)
                return "leader";
            if (!Report.HasAgeMs)
                return null;
            return "follower";
        }
    }

    public string HealthLabel => WorstFinding switch
    {
        null => StateNames.Ok,
        Kind.SiteSilent => "silent",
        < Kind.Unchecked => "unhealthy",
        _ => "unknown",
    };

    public uint? NodesConnected => HasFreshReport ? Report.NodesConnected : null;

    public ulong? StalenessMs => Report is { Leads: false, HasStalenessMs: true } ? Report.StalenessMs : null;

    /// <summary>
    /// The site's replication lag in bytes. Null if unknown: a site can measure it only while it hears from the leader site.
    /// </summary>
    public ulong? LagBytes
    {
        get
        {
            if (HasFreshReport && !Report.Leads && Report.Stalest.All(static table => table.Following is { BehindBytes: > 0, Reason: "" }))
                return Report.BehindBytes;
            return null;
        }
    }

    public DateTimeOffset? CertificateExpiry
    {
        get
        {
            if (!Report.HasCertificateExpiryMs)
                return null;
            return DateTimeOffset.FromUnixTimeMilliseconds(
                Math.Clamp(Report.CertificateExpiryMs, 0, DateTimeOffset.MaxValue.ToUnixTimeMilliseconds()));
        }
    }
}

internal sealed class HealthStatusView
{
    public HealthStatusView(HealthResponse health, HealthAdvisor advisor)
    {
        Health = health;
        Sites = [.. health.Sites.Select(static (site, index) => new SiteStatusView(site, IsLocal: index == 0))
            .OrderBy(static site => (!site.IsLocal, !site.Report.Leads, site.WorstFinding is null, site.WorstFinding))];
        Tree = new SiteReplicationTree(Sites);
        SiteReport? leaderSite = health.Sites.FirstOrDefault(static site => site.Leads);
        Findings = [.. Sites
            .SelectMany(
                static site => site.Report.Findings,
                (site, finding) =>
                    new HealthFindingView(site.Report, finding, advisor.GetAdvice(finding, site.Report, site.IsLocal, leaderSite)))
            .OrderBy(static finding => finding.Finding.Kind)];
    }

    public HealthResponse Health { get; }

    /// <summary>
    /// All sites in display order: the site that the CLI is connected to, then the leader site, then the others from least to most healthy.
    /// </summary>
    public IReadOnlyList<SiteStatusView> Sites { get; }

    public SiteReplicationTree Tree { get; }

    /// <summary>The health findings of all sites, most urgent first.</summary>
    public IReadOnlyList<HealthFindingView> Findings { get; }

    public string StateOf(SiteNode node) => node switch
    {
        { IsConnected: false } => "unreachable",
        { State: not SiteNode.Types.State.Member } => StateNames.ToSnakeCase(node.State),
        _ => Health.CheckedNodes.Contains(node.NodeId) ? "up" : "unknown",
    };

    public IEnumerable<string> GetTablesLedBy(SiteNode node) =>
        Health.Tables.Where(table => table.Leader == node.NodeId).Select(static table => table.Name);
}
