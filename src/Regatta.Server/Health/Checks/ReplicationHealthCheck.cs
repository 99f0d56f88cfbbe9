using Regatta.Protocol.V1Ext;
using Regatta.Replication.Pull;
using static Regatta.Protocol.V1.Following.Types;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Health.Checks;

/// <summary>Evaluates the replication health of a follower site's tables. The result depends only on the arguments.</summary>
/// <param name="probeInterval">How often staleness is measured. Even an up-to-date table can appear stale by this much.</param>
internal sealed class ReplicationHealthCheck(IReadOnlyList<FollowedTable> tables, TimeSpan probeInterval)
{
    private const int MaxListedStaleTables = 100;

    private readonly ulong _lagThresholdMs = (ulong)Math.Max(5000, 3 * probeInterval.TotalMilliseconds);

    private bool HasCatalogueStopped => tables.Any(static table =>
        table is { Name: LeaderSiteTables.CatalogueTableName, Following.State: State.Fenced or State.LeaderBehind });

    public void AddLagTo(SiteReport site)
    {
        FollowedTable[] lagging = [.. tables.Where(IsLagging).OrderByDescending(StalenessMsOf)];
        site.LateTables = (uint)lagging.Length;
        site.Stalest.AddRange(lagging.Take(MaxListedStaleTables));
        site.BehindBytes = tables.Aggregate(0UL, static (sum, table) => sum + table.Following.BehindBytes);
    }

    /// <summary>Returns one finding for each unhealthy replication state, regardless of how many tables are in that state.</summary>
    public IEnumerable<HealthFinding> GetFindings(SiteReport site)
    {
        HealthFinding[] findings = [.. tables.Where(IsUnhealthy).GroupBy(static table => table.Following.State).Select(ToFinding)];
        if (findings.Length > 0 || site.Tables == 0)
            return findings;
        if (!site.HasStalenessMs)
            return
            [
                HealthFindings.Of(Kind.Unchecked, "the staleness is unknown: a node or table is new, or the leader site runs Go Regatta"),
            ];
        if (site.StalenessMs > _lagThresholdMs)
            return [HealthFindings.Of(Kind.Lagging, "a node lags behind the other nodes of the site")];
        return [];
    }

    private static ulong StalenessMsOf(FollowedTable table) =>
        table.Following.HasStalenessMs ? table.Following.StalenessMs : ulong.MaxValue;

    private HealthFinding ToFinding(IGrouping<State, FollowedTable> group)
    {
        FollowedTable[] userTables =
            [.. group.Where(static table => table.Name != LeaderSiteTables.CatalogueTableName).OrderByDescending(StalenessMsOf)];
        string subject = userTables.DistinctBy(static table => StagedTableNames.TableOf(table.Name)).ToArray() switch
        {
            [] => "the catalogue of tables",
            [var only] => $"table '{only.Name}'",
            [var first, .. var others] => $"table '{first.Name}' and {others.Length} more",
        };
        (Kind kind, string state) = group.Key switch
        {
            State.Following or State.CatchingUp => (Kind.Lagging, "is lagging"),
            State.Snapshot => (Kind.Lagging, "is waiting for a snapshot"),
            State.Elsewhere => (Kind.Lagging, "is not running on any node that answers"),
            State.LeaderUnreachable => (Kind.LeaderSiteUnreachable, "is interrupted"),
            State.Fenced or State.LeaderBehind => (Kind.Diverged, "has stopped"),
            _ => (Kind.Lagging, "has stopped"),
        };
        // Report the first reason. The catalogue is listed first, and its problem is usually the cause of the other tables' problems.
        string? reason = group.Select(static table => table.Following.Reason).FirstOrDefault(static text => text.Length > 0);
        if (kind == Kind.Diverged && userTables.Length > 0 && userTables.Length < group.Count())
            subject = $"the catalogue of tables, and therefore of {subject},";
        HealthFinding finding = HealthFindings.Of(kind, $"replication of {subject} {state}{(reason is null ? "" : ": " + reason)}");

        // `regatta table adopt` repairs neither the catalogue nor a table that is only ahead of the leader site's. It is also
        // refused while the catalogue has stopped. Name no table then.
        bool needsPromotion = group.Key == State.LeaderBehind || (group.Key == State.Fenced && HasCatalogueStopped);
        finding.Table = needsPromotion ? "" : userTables.FirstOrDefault()?.Name ?? "";
        return finding;
    }

    private bool IsLagging(FollowedTable table) =>
        table.Following.State != State.Following || table.Following.StalenessMs > _lagThresholdMs;

    /// <summary>Catching up is normal under load, as long as the staleness stays within the limit.</summary>
    private bool IsUnhealthy(FollowedTable table)
    {
        bool isReplicating = table.Following.State is State.Following or State.CatchingUp;
        bool hasError = table.Following.Reason.Length > 0;
        return !isReplicating || hasError || table.Following.StalenessMs > _lagThresholdMs;
    }
}
