using System.Collections.Concurrent;
using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Replication;
using Regatta.Security;
using SiteEpoch = Regatta.Core.SiteEpoch;

namespace Regatta.Server.Promotions;

/// <param name="Node">The node that holds the copy, or null for this node.</param>
internal sealed record TableCopyInfo(InventoryResult? Node, InventoryTable State)
{
    /// <summary>
    /// The sort key for finding the newest copy. The epoch comes first, because higher revisions from an earlier leader site might have
    /// been discarded.
    /// </summary>
    public (SiteEpoch Epoch, long Revision) Position { get; } = (CommandProtoMapper.FromProto(State.Epoch), (long)State.Revision);
}

/// <summary>Compares the copies of each table at this node and at other sites, for a forced promotion. Immutable.</summary>
internal sealed class TableCopyRanking(InventoryResponse local, IReadOnlyList<InventoryResult> others)
{
    // Two tables have the same incarnation number if sites created them in histories that have forked.
    private readonly ILookup<(ulong Incarnation, string Name), TableCopyInfo> _copies = others
        .Where(static node => node.Response is not null)
        .Select(static node => (Node: (InventoryResult?)node, Response: node.Response!))
        .Prepend((Node: null, Response: local))
        .SelectMany(static source => AllRowsOf(source.Response).Select(state => new TableCopyInfo(source.Node, state)))
        .ToLookup(static copy => (copy.State.Incarnation, copy.State.Name));

    // Each site's copy is compared with the newest one, which would otherwise take quadratic time.
    private readonly ConcurrentDictionary<(ulong Incarnation, string Name), TableCopyInfo> _newest = new();

    /// <summary>Returns the catalogue, the tables, and the tables that those have replaced.</summary>
    public static IEnumerable<InventoryTable> AllRowsOf(InventoryResponse response) =>
        response.Tables.Prepend(response.Catalogue).Concat(response.Tables.SelectMany(ReplacedBy));

    /// <summary>Returns the old table to lead with, if no site has the new one, and this node has an old one. Otherwise null.</summary>
    public InventoryTable? FindFallback(InventoryTable table)
    {
        if (MinCompleteRevision(table) is not null)
            return null;
        return ReplacedBy(table).FirstOrDefault(old => CopiesOf(old).Any(static copy => copy is { Node: null, State.HasArrived: true }));
    }

    /// <summary>
    /// If no site has the new table, returns the newest old one that only another site has. This site cannot fetch it, because its Raft
    /// group does not run here. Otherwise null.
    /// </summary>
    private TableCopyInfo? FindRemoteFallback(InventoryTable table)
    {
        if (MinCompleteRevision(table) is not null)
            return null;
        ulong own = FindFallback(table)?.Incarnation ?? 0;
        return ReplacedBy(table).Where(old => old.Incarnation > own).SelectMany(CopiesOf)
            .FirstOrDefault(static copy => copy.State.HasArrived);
    }

    /// <summary>In a tie, this node's copy wins.</summary>
    public TableCopyInfo Newest(InventoryTable table) =>
        _newest.GetOrAdd((table.Incarnation, table.Name), key => _copies[key].MaxBy(static copy => copy.Position)!);

    /// <summary>Names the tables of which a node has more than the promotion can get. Null if there are none.</summary>
    public string? DescribeTablesAhead(InventoryResponse claim)
    {
        if (FindCopiesAhead(claim) is not [var first, .. var rest])
            return null;
        return $"'{first.State.Name}'{(rest.Length > 0 ? $" and {rest.Length} more" : "")}";
    }

    public TableCopyInfo? NewestRemote(long incarnation) =>
        local.Tables.Prepend(local.Catalogue).Where(table => table.Incarnation == (ulong)incarnation).SelectMany(CopiesOf)
            .Where(static copy => copy is { Node: not null, State.HasArrived: true }).MaxBy(static copy => copy.Position);

    public long? MinCompleteRevision(InventoryTable table) =>
        CopiesOf(table).Where(static copy => copy.State.HasArrived).Min(static copy => (long?)copy.State.Revision);

    /// <param name="faults">The tables that are damaged on this node, or that it cannot open.</param>
    /// <exception cref="ServerException">A table would fall back further than another site would have to.</exception>
    public PromotionPlan CreatePlan(IReadOnlyDictionary<string, ServerError> faults)
    {
        InventoryResponse newest = Newest(local.Catalogue).Node?.Response ?? local;
        PromotionPlan plan = new() { Tables = { newest.Tables.Prepend(local.Catalogue).Select(table => CreateRow(table, faults)) } };
        // The lost nodes of a recovered leader site can return under its name. Their answers must not hide its silence.
        plan.Sites.AddRange(others.GroupBy(static node => (node.Site, node.IsInLeaderSite))
            .OrderBy(static site => site.Key.Site, StringComparer.Ordinal).Select(site => DescribeSite([.. site], plan)));
        return plan;
    }

    private AskedSite DescribeSite(InventoryResult[] nodes, PromotionPlan plan)
    {
        InventoryResponse[] answers = [.. nodes.Select(static node => node.Response ?? node.UntrustedResponse).OfType<InventoryResponse>()];
        bool isStandby = nodes.Any(static node => node.Standing == SiteStanding.Standby);
        AskedSite site = new() { Name = nodes[0].Site, Leads = nodes.Any(static node => node.Response is { Leads: true }) };
        if (answers.Length == 0)
        {
            PlannedTable? gap = plan.Tables.FirstOrDefault(static row => row.Missing == "" && row.FormerLeaderRevision > row.BestRevision);
            if (gap is not null && nodes.Any(static node => node.Standing == SiteStanding.OldLeader))
                return new AskedSite(site) { IsLoss = true, Problem = $"{nodes[0].Error}, and is ahead in '{gap.Name}'" };
            return new AskedSite(site) { IsLoss = isStandby, Problem = nodes[0].Error };
        }

        // A site has a write once most of its nodes have it.
        (int count, uint size) = (answers.DistinctBy(static one => one.Node.NodeId).Count(), answers.Max(static one => one.SiteNodes));
        if (isStandby && 2 * count <= size)
            return new AskedSite(site) { IsLoss = true, Problem = $"it answers with only {count} of its {size} nodes" };
        site.Problem = nodes.Select(node => GetTrustWarning(node) ?? GetReplacedWarning(node)).OfType<string>().FirstOrDefault("");
        return site;
    }

    private TableCopyInfo[] FindCopiesAhead(InventoryResponse claim) =>
        [.. AllRowsOf(claim).Where(table => CopiesOf(table).Any()).Select(static table => new TableCopyInfo(null, table)).Where(IsAhead)];

    private bool IsAhead(TableCopyInfo copy) => copy.Position.CompareTo(Newest(copy.State).Position) > 0
        || (copy.State.HasArrived && !CopiesOf(copy.State).Any(static other => other.State.HasArrived));

    private static IEnumerable<InventoryTable> ReplacedBy(InventoryTable table) =>
        table.Replaced.Select(old => new InventoryTable(old) { Name = table.Name });

    private IEnumerable<TableCopyInfo> CopiesOf(InventoryTable table) => _copies[(table.Incarnation, table.Name)];

    private string? GetReplacedWarning(InventoryResult node)
    {
        if (node.Response is not { Leads: false } response)
            return null;
        SiteEpoch epoch = CommandProtoMapper.FromProto(response.Catalogue.Epoch);
        bool hasLed = epoch.Number > 0 && CommandProtoMapper.Id(epoch.Site) == response.Node.Site;
        if (hasLed && epoch < Newest(local.Catalogue).Position.Epoch)
            return "it has led until it was replaced without a handover";
        return null;
    }

    /// <summary>
    /// Returns a warning for the operator if the node claims to have the newest data, but the promotion will not use that data because the
    /// node's site lacks the <c>promote</c> right. Otherwise returns null.
    /// </summary>
    private string? GetTrustWarning(InventoryResult node)
    {
        if (node.UntrustedResponse is not { } claim || DescribeTablesAhead(claim) is not { } tables)
            return null;
        string warning = $"it is ahead in {tables}, but is not trusted, because it lacks the right 'promote'";
        if (FindCopiesAhead(claim).Any(copy => copy.Position.Epoch > Newest(local.Catalogue).Position.Epoch))
            return $"{warning}; it claims a promotion that no trusted site knows, so its data may be forged";
        return $"{warning} (if you are sure that nobody has tampered with it, add --trust-sites {UntrustedText.ShellArgument(node.Site)})";
    }

    /// <summary>A promotion repairs no table, but another site's copy is better than none.</summary>
    private string DescribeFault(InventoryTable table, ServerError fault)
    {
        string problem = $"{fault.Message}; another node of this site may have it";
        if (NewestRemote((long)table.Incarnation) is not { Node.Site: var site } copy)
            return problem;
        return $"{problem}. Site {site} has revision {copy.State.Revision}; "
            + $"to keep that copy, run `regatta site promote --force` at site {site}";
    }

    private string DescribeAbsence(InventoryTable table)
    {
        const string Problem = "neither this site nor any reachable trusted site has a complete copy";
        if (FindRemoteFallback(table) is not { Node.Site: var site })
            return Problem;
        return $"{Problem}. Site {site} has the table from before the restore or replacement; to keep that, promote site {site}";
    }

    private PlannedTable CreateRow(InventoryTable table, IReadOnlyDictionary<string, ServerError> faults)
    {
        PlannedTable row = DescribeCopies(table, faults);
        if (faults.ContainsKey(table.Name))
            return row;
        row.IsRebuilt = row.Missing.Length > 0 && StagedTableNames.IsRing(table.Name);
        if (row.IsRebuilt || FindFallback(table) is not { } old)
            return row;
        if (FindRemoteFallback(table) is { Node.Site: var site })
        {
            throw ServerError.FailedPrecondition(
                $"this site was not promoted: table '{table.Name}' was replaced several times, and site {site} has a later version than "
                + $"this site can fetch. Promote {site} to keep that version, or add --skip-sites {UntrustedText.ShellArgument(site)}")
                .UnlessSkipping(site).ToException();
        }

        PlannedTable fallback = DescribeCopies(old, faults);
        fallback.FallsBack = true;
        fallback.FormerLeaderRevision = Math.Max(fallback.FormerLeaderRevision, row.FormerLeaderRevision);
        return fallback;
    }

    private PlannedTable DescribeCopies(InventoryTable table, IReadOnlyDictionary<string, ServerError> faults)
    {
        TableCopyInfo best = Newest(table);
        TableCopyInfo? localCopy = CopiesOf(table).FirstOrDefault(static copy => copy.Node is null);
        InventoryTable[] sameEpoch = [.. CopiesOf(table)
            .Where(copy => copy.Position.Epoch == best.Position.Epoch).Select(static copy => copy.State)];
        PlannedTable row = new()
        {
            Name = table.Name,
            Revision = localCopy?.State.Revision ?? 0,
            BestRevision = best.State.Revision,
            BestSite = best.Node?.Site ?? "",
            GivesUpOwn = localCopy is { State.Revision: > 0 } && localCopy.Position.Epoch < best.Position.Epoch,
            FormerLeaderRevision = sameEpoch.Max(static state => Math.Max(state.Revision, state.LeaderRevision)),
            Missing = DescribeMissing(),
        };
        if (sameEpoch.Where(static state => state.HasStalenessMs).Min(static state => (ulong?)state.StalenessMs) is { } staleness)
            row.StalenessMs = staleness;
        return row;

        string DescribeMissing()
        {
            if (localCopy is not null && faults.TryGetValue(table.Name, out ServerError? fault))
                return DescribeFault(table, fault);
            return MinCompleteRevision(table) is null ? DescribeAbsence(table) : "";
        }
    }
}
