using System.Globalization;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Features.Releases.Records;

/// <summary>The URLs that a release plan calls, and which of them may be internal although no node lists them. Pure.</summary>
/// <remarks>Invariant: a new plan never has an exempt host that its predecessor did not call.</remarks>
internal static class PlanUrls
{
    public static ReleaseCheck ExpandVariables(ReleaseCheck check, string table, string ring, long release)
    {
        if (check.HasHttp)
            return new ReleaseCheck(check) { Http = Substitute(check.Http) };
        return new ReleaseCheck(check) { Prometheus = Substitute(check.Prometheus), Query = Substitute(check.Query) };

        string Substitute(string text) =>
            text.Replace("$table", table, StringComparison.Ordinal).Replace("$ring", ring, StringComparison.Ordinal)
                .Replace("$release", release.ToString(CultureInfo.InvariantCulture), StringComparison.Ordinal);
    }

    /// <summary>The distinct checks of all rings, for the stable release.</summary>
    public static ReleaseCheck[] ExpandChecks(Decision decision) =>
    [
        .. decision.Plan.Checks
            .SelectMany(_ => decision.Plan.Rings, (check, ring) => ExpandVariables(check, decision.Table, ring.Name, decision.Stable))
            .Distinct(),
    ];

    public static bool IsExempt(Decision decision, string host) => !decision.LimitsHosts || decision.ExemptHosts.Contains(host);

    /// <summary>Sets the plan, which keeps the exempt hosts that it shares with the previous one.</summary>
    public static void ReplacePlan(Decision decision, string table, ReleasePlan plan)
    {
        string[] exempt = decision.Plan is null ? [] : [.. GetHosts(decision).Where(host => IsExempt(decision, host))];
        (decision.Table, decision.Plan, decision.LimitsHosts) = (table, plan, true);
        decision.ExemptHosts.Clear();
        decision.ExemptHosts.AddRange(exempt.Intersect(GetHosts(decision)));
    }

    private static IEnumerable<string> GetHosts(Decision decision) => ExpandChecks(decision)
        .Select(static string? (check) => check.HasHttp ? check.Http : check.Prometheus)
        .Append(decision.Plan.Webhook?.Url)
        .Select(static url => Uri.TryCreate(url, UriKind.Absolute, out Uri? parsed) ? parsed.Host : null)
        .OfType<string>();
}
