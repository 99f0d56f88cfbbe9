using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Security;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Leadership;

namespace Regatta.Server.Promotions;

/// <summary>
/// Makes <c>regatta status</c> ask for witnesses once three sites could be witnesses, until an operator names or declines them. They cost
/// availability, so nothing names them by itself. Thread-safe.
/// </summary>
internal sealed class WitnessReminder(TableCatalogue catalogue, SiteLeadership leadership, WitnessLease lease, SiteStandings standings)
    : IReportPart
{
    private const int MinWitnesses = 3;

    public void AddToStatus(HealthResponse status, Call call)
    {
        if (lease.Witnesses is not null || lease.HasMissedWitnessConfig || lease.IsDeclined)
            return;
        if (status.Sites.FirstOrDefault(static site => site.Leads) is not { } leader)
            return;
        string leaderName = SiteNodeRecord.GetDisplayName(CommandProtoMapper.Id(leader.Id), leader.Name);
        string[] names =
        [
            .. catalogue.ReadNodesOfAllSites().Where(standings.MayBePromoted).Select(static node => node.Name).Distinct()
                .OrderByDescending(name => name == leaderName).ThenBy(static name => name, StringComparer.Ordinal).Take(MinWitnesses),
        ];
        if (names.Length < MinWitnesses)
            return;
        string place = leadership.IsLeaderSite ? "" : " at the leader site";
        status.Warnings.Add(
            "there are no witnesses, so a leader site that is cut off would go on after a forced promotion. To name them, run "
            + $"`regatta site witnesses {string.Join(',', names.Select(UntrustedText.ShellArgument))}`{place}. "
            + $"To decline, run `regatta site witnesses --off`{place}");
    }
}
