using Regatta.Protocol.V1Ext;
using Regatta.Replication.Pull;
using Regatta.Server.Sites.Reports;
using static Regatta.Protocol.V1.Following.Types;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Operations.Health;

/// <summary>Evaluates the replication health of a follower site's tables. The result depends only on the arguments.</summary>
/// <param name="probeInterval">How often staleness is measured. Even an up-to-date table can appear stale by this much.</param>
internal sealed class ReplicationCheck(IReadOnlyList<FollowedTable> tables, TimeSpan probeInterval)
{
    private const int MostTables = 100;

    private readonly ulong _limitMs = (ulong)Math.Max(5000, 3 * probeInterval.TotalMilliseconds);

    /// <summary>Adds the lag and the stalest tables to the site's report.</summary>
    public void Describe(SiteReport site)
    {
        FollowedTable[] late = [.. tables.Where(IsLate).OrderByDescending(Staleness)];
        site.LateTables = (uint)late.Length;
        site.Stalest.AddRange(late.Take(MostTables));
        site.BehindBytes = tables.Aggregate(0UL, static (sum, table) => sum + table.Following.BehindBytes);
    }

    /// <summary>Returns one finding for each unhealthy replication state, regardless of how many tables are in that state.</summary>
    public IEnumerable<HealthFinding> Judge(SiteReport site)
    {
        HealthFinding[] found = [.. tables.Where(IsProblem).GroupBy(static table => table.Following.State).Select(Finding)];
        if (found.Length > 0 || site.Tables == 0)
            return found;
        if (!site.HasStalenessMs)
            return [Findings.Of(Kind.Unchecked, "the staleness is unknown: a node or table is new, or the leader site runs Go Regatta")];
        return site.StalenessMs > _limitMs ? [Findings.Of(Kind.Lagging, "a node lags behind the other nodes of the site")] : [];
    }

    private static ulong Staleness(FollowedTable table) => table.Following.HasStalenessMs ? table.Following.StalenessMs : ulong.MaxValue;

    private static HealthFinding Finding(IGrouping<State, FollowedTable> same)
    {
        FollowedTable[] named = [.. same.Where(static table => table.Name != LeaderSiteTables.Catalogue).OrderByDescending(Staleness)];
        string subject = named switch
        {
            [] => "the catalogue of tables",
            [var only] => $"table '{only.Name}'",
            _ => $"table '{named[0].Name}' and {named.Length - 1} more",
        };
        (Kind kind, string state) = same.Key switch
        {
            State.Following or State.CatchingUp => (Kind.Lagging, "is lagging"),
            State.Snapshot => (Kind.Lagging, "is waiting for a snapshot"),
            State.Elsewhere => (Kind.Lagging, "is not running on any node that answers"),
            State.LeaderUnreachable => (Kind.LeaderSiteUnreachable, "is interrupted"),
            State.Fenced or State.LeaderBehind => (Kind.Diverged, "has stopped"),
            _ => (Kind.Lagging, "has stopped"),
        };
        // Report the first reason. The catalogue is listed first, and its problem is usually the cause of the other tables' problems.
        string? reason = same.Select(static table => table.Following.Reason).FirstOrDefault(static text => text.Length > 0);
        HealthFinding finding = Findings.Of(kind, $"replication of {subject} {state}{(reason is null ? "" : ": " + reason)}");

        // `regatta table adopt` repairs neither the catalogue nor a table that is only ahead of the leader site's. Name no table then.
        bool needsPromotion = same.Key == State.LeaderBehind || (same.Key == State.Fenced && named.Length < same.Count());
        finding.Table = needsPromotion ? "" : named.FirstOrDefault()?.Name ?? "";
        return finding;
    }

    private bool IsLate(FollowedTable table) => table.Following.State != State.Following || table.Following.StalenessMs > _limitMs;

    /// <summary>
    /// Whether a table's replication is unhealthy. Catching up is normal under load, as long as the staleness stays within the limit.
    /// </summary>
    private bool IsProblem(FollowedTable table) =>
        table.Following is not { Reason: "", State: State.Following or State.CatchingUp } || table.Following.StalenessMs > _limitMs;
}
