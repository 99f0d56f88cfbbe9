using Google.Protobuf;
using Microsoft.Extensions.Logging;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;
using Regatta.Server.Peers;
using Regatta.Server.Replication.FollowerSite;

namespace Regatta.Server.Promotions;

/// <summary>
/// A forced promotion cannot ask a site without an address. So while such a site cannot follow the leader site, its nodes tell the standbys
/// which revisions they have. Thread-safe.
/// </summary>
internal sealed class InventoryPusher(
    TableRevisionInventory inventory, TableCatalogue catalogue, ServedTables served, SiteLeadership leadership, SiteFollower follower,
    SiteNodeRegistry registry, PromotionRights rights, HealthReportCache reports, IRemoteSiteClient sites, RoundTripTracker trips,
    TimeProvider time, ILogger<InventoryPusher> logger)
{
    /// <summary>A site below a relay notices the loss of the leader site only by the age of that site's report.</summary>
    public static readonly TimeSpan MaxLeaderReportAge = TimeSpan.FromSeconds(5);

    private const int MaxNodesPerRound = 8;

    private static readonly TimeSpan RoundInterval = TimeSpan.FromSeconds(1);

    /// <summary>When another site last reported that it leads, on the clock of <see cref="HealthReportCache.Uptime"/>, or zero.</summary>
    public TimeSpan LeaderHeardAt => reports.AllReports
        .Where(stored => stored.Report.Leads && CommandProtoMapper.Id(stored.Report.Id) != leadership.SiteId)
        .Select(static stored => stored.CreatedAt).DefaultIfEmpty().Max();

    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(PushIfNeededAsync, RoundInterval, time, logger, stopping);

    private Task PushIfNeededAsync(CancellationToken stopping)
    {
        if (!MustPush())
            return Task.CompletedTask;
        SiteNodeRecord[] standbys = [.. registry.AddressableNodes().Where(rights.MayLead)];
        InventoryResponse content = ReadRevisions();
        InventoryPush push = new()
        {
            HistoryId = CommandProtoMapper.Id(catalogue.HistoryId),
            Node = registry.Self,
            Hash = PushedInventories.HashOf(content.ToByteString()),
        };
        return Task.WhenAll(standbys.Shuffle().Take(MaxNodesPerRound).Select(node => PushAsync(
            new Uri(node.Address), new InventoryPush(push) { NodeId = SharedAddressForwarder.TargetNodeIdOf(node, standbys) }, content,
            stopping)));
    }

    private bool MustPush()
    {
        if (leadership.IsLeaderSite || !catalogue.UpstreamKind.HasEpochs || registry.AddressableNodes().IsEmpty)
            return false;
        if (!registry.AddressesOf(leadership.SiteId).IsEmpty || rights.CheckPromoteRight(rights.LocalIdentity) is not null)
            return false;
        return reports.Uptime - LeaderHeardAt > MaxLeaderReportAge
            || served.Snapshot.Tables.Select(static table => table.Group.GroupId).Append(CatalogueKeys.CatalogueGroupId).Any(IsStuck);
    }

    private bool IsStuck(long groupId) => follower.GetStatus(groupId)?.State
        is PullState.LeaderUnreachable or PullState.Refused or PullState.LeaderBehind or PullState.Fenced;

    /// <summary>Leaves out what changes with time or differs between nodes, so that the content is sent only once.</summary>
    private InventoryResponse ReadRevisions()
    {
        InventoryResponse local = inventory.GetLocal();
        foreach (InventoryTable row in local.Tables.Append(local.Catalogue).SelectMany(static table => table.Replaced.Prepend(table)))
        {
            row.ClearStalenessMs();
            row.LeaderRevision = 0;
        }

        return new InventoryResponse { Catalogue = local.Catalogue, Tables = { local.Tables } };
    }

    private Task<InventoryPushResponse?> PushAsync(Uri node, InventoryPush push, InventoryResponse content, CancellationToken stopping) =>
        trips.CallAsync<InventoryPushResponse>(
            node, RoundInterval,
            async token =>
            {
                InventoryPushResponse response = await sites.PushInventoryAsync(node, push, token);
                if (!response.NeedsInventory)
                    return response;
                return await sites.PushInventoryAsync(node, new InventoryPush(push) { Inventory = content }, token);
            },
            stopping);
}
