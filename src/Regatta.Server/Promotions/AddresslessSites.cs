using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Health.Reports;
using Regatta.Server.Leadership;

namespace Regatta.Server.Promotions;

/// <summary>Accounts for the sites that a forced promotion cannot call, from what they have pushed. Thread-safe.</summary>
internal sealed class AddresslessSites(
    TableCatalogue catalogue, SiteLeadership leadership, PromotionRights rights, SitePlacements placements, PushedInventories pushed,
    InventoryPusher pusher, HealthReportCache reports, TimeProvider time)
{
    private const string NoAddress = "it has no replication address";

    // How long a running site needs to push, once it has noticed that it cannot follow.
    private static readonly TimeSpan PushDelay = TimeSpan.FromSeconds(3);

    private static readonly TimeSpan MaxPushAge = TimeSpan.FromSeconds(10);

    /// <summary>The time since which a push shows that its site has not followed the leader site.</summary>
    private TimeSpan CurrentSince => Later(pusher.LeaderHeardAt, reports.Uptime - MaxPushAge);

    /// <summary>Awaits the answers of the other sites. If none leads, also gives each trusted site a few seconds to push.</summary>
    public async Task<InventoryResult[]> WaitWithAsync(Task<InventoryResult[]> query, PromoteRequest request, CancellationToken token)
    {
        // The plan has waited already.
        if (request.Planned.Count > 0)
            return await query;
        TimeSpan since = CurrentSince;
        // This site might have been cut off for long, and the leader site lost only now.
        TimeSpan until = Later(pusher.LeaderHeardAt + InventoryPusher.MaxLeaderReportAge, reports.Uptime) + PushDelay;
        InventoryResult[] answers = await query;
        if (leadership.IsLeaderSite || answers.Any(static node => node.Response is { Leads: true }))
            return answers;
        IList<string> skipped = request.SkipSites;
        HashSet<string> awaited =
            [.. RegisteredNodes().Where(node => rights.MayLead(node) && !skipped.Skips(node.Name)).Select(static node => node.Name)];
        TimeSpan left = until - reports.Uptime;
        if (awaited.Count == 0 || left <= TimeSpan.Zero)
            return answers;
        using TimeLimit limit = new(left, time, token);
        await pushed.Changed.WaitUntilAsync(HaveAllPushed, time, limit.Token).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        token.ThrowIfCancellationRequested();
        return answers;

        bool HaveAllPushed() => awaited.IsSubsetOf(pushed.All.Where(one => one.ReceivedAt >= since).Select(static one => one.SiteName));
    }

    /// <summary>Returns the plan's entries for these sites.</summary>
    /// <param name="answered">The names of the sites that have answered, such as at a configured address. They are left out.</param>
    public AskedSite[] Describe(TableCopyRanking copies, IEnumerable<string> answered, IList<string> skipped)
    {
        ILookup<string, SiteNodeRecord> records = catalogue.AllSiteNodes().ToLookup(static node => node.Name);
        ILookup<string, PushedInventory> pushes =
            pushed.All.Where(one => !placements.IsForgotten(one.Site, one.SiteName)).ToLookup(static one => one.SiteName);
        Dictionary<ByteString, string?> tablesAheadByHash = [];
        TimeSpan since = CurrentSince;
        IEnumerable<string> names = RegisteredNodes().Select(static node => node.Name).Union(pushes.Select(static site => site.Key));
        return [.. names.Except(answered).Order(StringComparer.Ordinal).Select(DescribeSite).OfType<AskedSite>()];

        AskedSite? DescribeSite(string name)
        {
            // The site has pushed before it had a record with its address, and is in the plan already.
            if (records[name].Any(static node => node.Address.Length > 0))
                return null;
            AskedSite site = new() { Name = name, LacksAddress = true };
            // A site that this catalogue does not list yet had the right when it pushed.
            bool isTrusted = !records.Contains(name) || records[name].Any(rights.MayLead);
            string? ahead = pushes[name].Select(FindTablesAhead).OfType<string>().FirstOrDefault();
            if (skipped.Skips(name))
                site.Problem = InventoryResult.SkippedReason;
            else if (!isTrusted)
                site.Problem = $"{NoAddress}, and is not trusted";
            else if (ahead is not null)
                return new AskedSite(site) { IsLoss = true, Problem = DescribeLoss(ahead) };
            else if (pushes[name].All(one => one.ReceivedAt < since))
                site.Problem = $"{NoAddress}, and has not reported its revisions";
            return site;
        }

        string? FindTablesAhead(PushedInventory push)
        {
            if (!tablesAheadByHash.TryGetValue(push.Hash, out string? tables))
                tablesAheadByHash[push.Hash] = tables = copies.DescribeTablesAhead(InventoryResponse.Parser.ParseFrom(push.Content));
            return tables;
        }
    }

    private static string DescribeLoss(string tables) =>
        $"it is ahead in {tables}, but {NoAddress}; to keep its writes, set replication.address there, and promote that site instead";

    private static TimeSpan Later(TimeSpan first, TimeSpan second) => first > second ? first : second;

    /// <summary>The nodes of the other sites that have no node with an address.</summary>
    private IEnumerable<SiteNodeRecord> RegisteredNodes()
    {
        HashSet<string> addressable = [.. catalogue.ReadNodesOfAllSites().Select(static node => node.Name)];
        return catalogue.AllSiteNodes().Where(node => node.Site != leadership.SiteId && !addressable.Contains(node.Name));
    }
}
