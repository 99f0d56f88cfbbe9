using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Promotions.Gossip;
using SiteNode = Regatta.Protocol.Replication.SiteNode;

namespace Regatta.Server.Promotions;

/// <summary>Refuses a planned promotion if other sites cannot reach the successor, and so could not follow it. Thread-safe.</summary>
internal sealed class SuccessorReachabilityCheck(SiteReachabilityProbe probe, SiteNodeRegistry registry, SiteHealthQueries reports)
{
    private const string FirewallHint = "Check firewalls and replication.advertise-address";

    /// <summary>At the leader site: calls the successor.</summary>
    /// <param name="node">The successor's node that asks for the handover. Its address might not be registered yet.</param>
    public async Task ThrowIfUnreachableAsync(SiteNode node, CancellationToken deadline)
    {
        Guid site = CommandProtoMapper.Id(node.Site);
        Uri[] addresses = SiteAddress.TryParse(node.Address, out Uri? address) ? [address, .. registry.AddressesOf(site)] : [];
        if (await probe.FindProblemAsync(site, addresses, deadline) is { } problem)
            throw RefusedError($"the leader site cannot reach this standby at {problem}. {FirewallHint}");
    }

    /// <summary>At the successor: looks at what the other follower sites report.</summary>
    /// <param name="skippedSites">Name patterns of the sites to ignore.</param>
    public async Task ThrowIfReportedUnreachableAsync(IList<string> skippedSites, CancellationToken deadline)
    {
        SiteReport[] sites = [.. (await reports.ListAsync(deadline)).Sites];
        UnreachableStandbys standbys = new(sites.Where(site => !site.Leads && !IsSkipped(site)));
        if (standbys.ProblemOf(sites[0]) is { } problem)
            throw RefusedError($"{problem}. {FirewallHint}, or name the sites that may be cut off with --skip-sites");

        bool IsSkipped(SiteReport site) => skippedSites.Count > 0 && SitePatterns.Matches(skippedSites, site.Name);
    }

    private static ServerException RefusedError(string reason) =>
        ServerError.FailedPrecondition($"the promotion was refused, because {reason}").ToException();
}
