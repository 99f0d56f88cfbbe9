using System.Diagnostics.Metrics;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Node.Metrics;

/// <summary>The gauge has no site label, so the number of time series does not grow with the number of sites.</summary>
internal static class SiteHealthGauge
{
    private static readonly string[] States = ["ok", "unhealthy", "silent", "unknown"];

    public static void Create(Meter meter, SiteHealthQueries reports, SiteLeadership leadership) => meter.CreateObservableGauge<int>(
        "regatta_sites", () => leadership.IsLeaderSite ? Measure(reports.ListCached().Sites.ToLookup(StateOf)) : [], null,
        "Number of sites by their latest reports: ok, unhealthy, silent or unknown. Only at the leader site.");

    private static IEnumerable<Measurement<int>> Measure(ILookup<string, SiteReport> sites) =>
        States.Select(state => new Measurement<int>(sites[state].Count(), new KeyValuePair<string, object?>("state", state)));

    private static string StateOf(SiteReport site) => site.Findings.Min(static finding => (Kind?)finding.Kind) switch
    {
        _ when HealthDiagnosis.IsSilent(site) => "silent",
        null => "ok",
        < Kind.Unchecked => "unhealthy",
        _ => "unknown",
    };
}
