using Google.Protobuf;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Health.Reports;

/// <summary>Tells from the sites' reports which of them cannot reach a standby. Silent sites do not count. Immutable.</summary>
internal sealed class UnreachableStandbys(IEnumerable<SiteReport> sites)
{
    private readonly ILookup<ByteString, (string Name, string Reason)> _failuresByStandby = sites
        .Where(static site => !HealthDiagnosis.IsSilent(site))
        .SelectMany(static site => site.StandbyChecks?.Failures ?? [], static (site, failure) => (site.Name, Failure: failure))
        .ToLookup(static entry => entry.Failure.Site, static entry => (entry.Name, entry.Failure.Reason));

    /// <summary>Names the sites that cannot reach the standby. Null if there are none, or if it is down or has just returned.</summary>
    public string? ProblemOf(SiteReport standby)
    {
        if (standby.Leads || standby.StandbyChecks is null || HealthDiagnosis.IsSilent(standby)
            || _failuresByStandby[standby.Id].ToArray() is not [var first, ..] failures)
            return null;
        string names = NameList.FormatNames([.. failures.Select(static failure => failure.Name)]);
        return $"{names} cannot reach this standby at {first.Reason}";
    }
}
