using Regatta.Cli.Output;
using Regatta.Protocol.V1Ext;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Cli.Health;

/// <summary>A health check finding at one site, with the suggested next step.</summary>
internal sealed record FindingView(SiteReport Site, HealthFinding Finding, (string Advice, string Command) Next)
{
    public bool IsProblem => Finding.Kind < Kind.Unchecked;

    public string Message => Finding.Detail.Length > 0 ? $"{Finding.Message} ({Finding.Detail})" : Finding.Message;
}

/// <summary>
/// A site's current status, prepared for display. A value is null if it is unknown, or if the site's last report is too old to be trusted.
/// </summary>
internal sealed record SiteView(SiteReport Report, bool IsHere)
{
    /// <summary>The site's most urgent health finding, or null if it has none.</summary>
    public Kind? Worst { get; } = Report.Findings.Min(static one => (Kind?)one.Kind);

    public bool IsCurrent => Worst is not (Kind.SiteSilent or Kind.NoReport);

    /// <summary>Whether the site has ever sent a report. If it has not, the state of its backups and certificates is unknown.</summary>
    public bool HasReported => Report.Endpoint.Length > 0;

    public string? Role => Report.Leads ? "leader" : Report.HasAgeMs ? "follower" : null;

    public string State => Worst switch
    {
        null => StateWords.Ok,
        Kind.SiteSilent => "silent",
        < Kind.Unchecked => "unhealthy",
        _ => "unknown",
    };

    public uint? NodesConnected => IsCurrent ? Report.NodesConnected : null;

    public ulong? StalenessMs => Report is { Leads: false, HasStalenessMs: true } ? Report.StalenessMs : null;

    /// <summary>
    /// The site's replication lag in bytes. Null if unknown: a site can measure it only while it hears from the leader site.
    /// </summary>
    public ulong? BehindBytes =>
        IsCurrent && !Report.Leads && Report.Stalest.All(static table => table.Following is { BehindBytes: > 0, Reason: "" })
            ? Report.BehindBytes
            : null;

    public DateTimeOffset? CertificateExpiry => Report.HasCertificateExpiryMs
        ? DateTimeOffset.FromUnixTimeMilliseconds(
            Math.Clamp(Report.CertificateExpiryMs, 0, DateTimeOffset.MaxValue.ToUnixTimeMilliseconds()))
        : null;
}

/// <summary>The result of a health check, with its sites and findings sorted for display. All output formats use it.</summary>
internal sealed class StatusView
{
    public StatusView(HealthResponse health, NextSteps steps)
    {
        Health = health;
        Sites = [.. health.Sites.Select(static (site, index) => new SiteView(site, IsHere: index == 0))
            .OrderBy(static site => (!site.IsHere, !site.Report.Leads, site.Worst is null, site.Worst))];
        Tree = new SiteTree(Sites);
        SiteReport? leaderSite = health.Sites.FirstOrDefault(static site => site.Leads);
        Findings = [.. Sites
            .SelectMany(
                static site => site.Report.Findings,
                (site, finding) => new FindingView(site.Report, finding, steps.For(finding, site.Report, site.IsHere, leaderSite)))
            .OrderBy(static one => one.Finding.Kind)];
    }

    public HealthResponse Health { get; }

    /// <summary>
    /// All sites in display order: the site that the CLI is connected to, then the leader site, then the others from least to most healthy.
    /// </summary>
    public IReadOnlyList<SiteView> Sites { get; }

    public SiteTree Tree { get; }

    /// <summary>The health findings of all sites, most urgent first.</summary>
    public IReadOnlyList<FindingView> Findings { get; }

    public string StateOf(SiteNode node) => node switch
    {
        { IsConnected: false } => "unreachable",
        { State: not SiteNode.Types.State.Member } => StateWords.Of(node.State),
        _ => Health.CheckedNodes.Contains(node.NodeId) ? "up" : "unknown",
    };

    public int TablesLedBy(SiteNode node) => Health.Tables.Count(table => table.Leader == node.NodeId);
}
