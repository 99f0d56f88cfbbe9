using Google.Protobuf.Collections;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class SitePromotionPlanText
{
    // Together they keep the plan of a fleet of any size within a screen or two.
    private const int MaxNamesPerLine = 5;
    private const int MaxSiteLines = 25;

    public static string[] DescribeNewEpoch(string site) =>
    [
        $"{site} is the leader site already, and begins a new epoch",
        "every table gets a history break: watches end as compacted, and leases are revoked",
        "follower sites give up the writes, tables, grants and witnesses that this site lacks; `regatta site surplus` lists the writes",
    ];

    public static string[] Describe(PromotionPlan plan, string site) =>
    [
        $"this site ({site}) becomes the leader site; all other sites follow it",
        .. DescribeSites(plan.Sites),
        .. DescribeWarnings(plan.Sites),
        DescribeTable("the catalogue (tables and access rules)", plan.Tables[0], isCatalogue: true),
        .. plan.Tables.Skip(1).Select(DescribeTable),
        .. DescribeWarnings(plan.Tables),
        "revisions jump to numbers of 13 or 14 digits, so that none of the old leader site's revisions is used again",
    ];

    public static string[] DescribeWitnesses(PromotionPlan plan, bool areRemoved) => string.Join(", ", plan.Witnesses) switch
    {
        "" when !areRemoved => [],
        _ when areRemoved =>
        [
            "the witnesses are not asked, and are removed; name new ones with `regatta site witnesses`",
            "this gives up the guarantee of one leader site: another site that leads accepts writes until it hears of this promotion",
        ],
        var names => [$"a majority of the witnesses ({names}) answers; they stop any other leader site before this one accepts writes"],
    };

    public static string[] DescribeTakeoverFromGoRegatta(PromotionPlan plan, string site) =>
    [
        .. plan.Tables.Select(static table => table.Missing.Length > 0
            ? $"table {table.Name} is missing: {table.Missing}"
            : $"table {table.Name}: all {table.EqualKeys} keys and values are equal at both sites at revision {table.Revision}"),
        .. DescribeWarnings(plan.Tables),
        $"this site ({site}) becomes the leader site; writes through it wait for a few seconds, and none is lost",
        "Go Regatta keeps accepting writes: those that reach it afterwards, from its clients or its other follower sites, are lost",
        "revisions jump, watches end with a compaction error, and follower sites that run Go Regatta fetch all tables again",
    ];

    /// <summary>Gives each site a line. In a large fleet, sites in the same state share one, and losses come first.</summary>
    private static IEnumerable<string> DescribeSites(RepeatedField<AskedSite> sites)
    {
        if (sites.Count <= MaxSiteLines)
            return sites.Select(static site => $"site {site.Name}{DescribeState(site)}");
        AskedSite[][] groups =
        [
            .. sites.GroupBy(DescribeState).Select(Enumerable.ToArray)
                .OrderByDescending(static alike => alike.Length > 1).ThenByDescending(static alike => alike[0].IsLoss || alike[0].Leads),
        ];
        AskedSite[] rest = [.. groups.Skip(MaxSiteLines).SelectMany(static alike => alike).OrderByDescending(static site => site.IsLoss)];
        List<string> lines = [.. groups.Take(MaxSiteLines).Select(static alike => DescribeGroup(alike) + DescribeState(alike[0]))];
        if (rest.Length > 0)
            lines.Add($"{DescribeGroup(rest)} is in another state; {rest.Count(static site => site.IsLoss)} of them are a loss");
        return lines;
    }

    private static IEnumerable<string> DescribeWarnings(RepeatedField<PlannedTable> tables) =>
        tables.SelectMany(static table => table.Warnings, static (table, warning) => $"warning: table {table.Name}: {warning}");

    private static IEnumerable<string> DescribeWarnings(RepeatedField<AskedSite> sites) =>
        sites.SelectMany(static site => site.Warnings, static (site, warning) => (Site: site, Warning: warning))
            .GroupBy(entry => (entry.Warning, Name: sites.Count <= MaxSiteLines ? entry.Site.Name : ""), static entry => entry.Site)
            .Select(static alike => $"warning: {DescribeGroup([.. alike])}: {alike.Key.Warning}");

    private static string DescribeGroup(AskedSite[] sites) => sites.Length == 1
        ? $"site {sites[0].Name}"
        : $"each of {sites.Length} sites ({FormatNames([.. sites.Select(static site => site.Name)])})";

    private static string FormatNames(string[] names) =>
        string.Join(", ", names.Take(MaxNamesPerLine))
        + (names.Length > MaxNamesPerLine ? $" and {names.Length - MaxNamesPerLine} more" : "");

    private static string DescribeState(AskedSite site) => site switch
    {
        { IsLoss: true } => $": {site.Problem}; writes that exist only there will be discarded, which is a loss that needs --accept-loss",
        { Problem.Length: > 0 } => $": {site.Problem}; writes that exist only there will be discarded",
        { Leads: true } => " answers and still leads; if it accepts writes, omit --force to lose none of them",
        { LacksAddress: true } => " has no replication address, and reports no newer data",
        _ => " answers",
    };

    private static string DescribeTable(PlannedTable table)
    {
        if (table.IsRebuilt)
            return $"ring {table.Name} has not reached any trusted site that answers, so this site copies it from its staged table again";
        if (table.Missing.Length > 0)
        {
            return $"table {table.Name} is missing: {table.Missing}. "
                + "If you give it up, it is removed, and sites that have a copy quarantine it";
        }

        if (!table.FallsBack)
            return DescribeTable($"table {table.Name}", table, isCatalogue: false);
        // The revisions of two tables do not form a range.
        PlannedTable old = new(table) { FormerLeaderRevision = table.BestRevision };
        return $"table {table.Name} was restored or replaced, but no reachable trusted site has the new table, so this site leads with "
            + $"the old one. Repeat the restore or import afterwards. {DescribeTable("The old table", old, isCatalogue: false)}";
    }

    private static string DescribeTable(string subject, PlannedTable table, bool isCatalogue)
    {
        string localChanges = isCatalogue
            ? "the promotion is refused if this site has changes that the other lacks"
            : "changes that exist only at this site will be discarded";
        string catchUpText = table.BestSite.Length > 0 ? $", and first fetches up to {table.BestRevision} from site {table.BestSite}" : "";
        string localText = table.GivesUpOwn ? $", which has followed a later leader site; {localChanges}" : "";
        string lossText = table.FormerLeaderRevision > table.BestRevision
            ? $"; revisions {table.BestRevision + 1} to {table.FormerLeaderRevision} will be lost, unless a trusted site that has them "
                + "answers before the promotion"
            : "";
        string stalenessText = isCatalogue ? "" : DescribeStaleness(table);
        return $"{subject}: this site has revision {table.Revision}{catchUpText}{localText}{lossText}{stalenessText}";
    }

    private static string DescribeStaleness(PlannedTable table) =>
        table.HasStalenessMs ? $"; writes of the last {(table.StalenessMs / 1000) + 1} s may be lost" : "; its age is unknown";
}
