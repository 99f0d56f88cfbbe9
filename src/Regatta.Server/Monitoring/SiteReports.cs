using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.RaftLog;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.FollowerSite;
using Regatta.Server.Members;
using Regatta.Server.Options;
using Regatta.Server.Sites;

namespace Regatta.Server.Monitoring;

/// <summary>
/// Collects the status of all sites for operators. In each site one node reports: the Raft leader of the catalogue (the list of tables).
/// Follower sites send their reports to the leader site and get those of the other sites back. Reports are kept only in memory.
/// Thread-safe.
/// </summary>
internal sealed class SiteReports(
    ServerOptions options, SiteLeadership leadership, TableCatalogue catalogue, ServedTables served, SiteFollowing following,
    Readiness readiness, EpochGossip gossip, SiteRpc rpc, IRemoteSites remote, TimeProvider time, ILogger<SiteReports> logger)
{
    private const int MostTables = 100;
    private const int MostProblems = 10;
    private const int MostSites = 1000;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(2);

    // A node that is paused must not make the leader site's answer late.
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan LeaderTimeout = TimeSpan.FromSeconds(2);

    // Twice the staleness of a table that is up to date, and more.
    private const ulong LateMilliseconds = 5000;

    // Five reports are missing.
    private const ulong SilentMilliseconds = 10_000;

    private readonly ConcurrentDictionary<Guid, Report> _known = new();

    /// <summary>Reports this site until it is cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) => WorkLoop.RunAsync(ReportAsync, Interval, time, logger, cancellationToken);

    /// <summary>What this node knows: its own site first, then the leader site, then by name.</summary>
    public SitesResponse Local()
    {
        Dictionary<Guid, SiteReport> sites = _known.ToDictionary(static one => one.Key, one => Aged(one.Value));
        foreach (SiteNodeRecord silent in gossip.Known())
        {
            // The record may have an older name.
            if (!sites.ContainsKey(silent.Site))
                sites[silent.Site] = new SiteReport { Id = CommandMessages.Id(silent.Site), Name = silent.SiteName };
        }

        SitesResponse reply = new() { Problems = { readiness.Reasons().Take(MostProblems) } };
        reply.Sites.AddRange(sites.Where(site => site.Key == leadership.Site || !WasRebuilt(site.Value, sites.Values))
            .OrderByDescending(site => site.Key == leadership.Site).ThenByDescending(static site => site.Value.Leads)
            .ThenBy(static site => site.Value.Name, StringComparer.Ordinal)
            .Select(static site => site.Value));
        return reply;
    }

    /// <summary>What the nodes of this site know together.</summary>
    public async Task<SitesResponse> AllAsync(CancellationToken cancellationToken)
    {
        foreach (SiteReport report in (await AskOthersAsync(cancellationToken)).SelectMany(static other => other.Answer.Sites?.Sites ?? []))
            Hear(report);
        return Local();
    }

    /// <summary>At the leader site: takes the report of another site.</summary>
    /// <exception cref="InvalidDataException">Its id is malformed.</exception>
    public Task<SitesResponse> AnswerAsync(SiteReport theirs, CancellationToken cancellationToken)
    {
        Hear(theirs);
        return AllAsync(cancellationToken);
    }

    /// <summary>A site that has lost all its disks returns with a new id. The old one never reports again.</summary>
    private static bool WasRebuilt(SiteReport site, IEnumerable<SiteReport> all) =>
        Age(site) > SilentMilliseconds && site.Name != ServerOptions.DefaultClusterName
            && all.Any(other => other.Name == site.Name && Age(other) < Age(site));

    private static ulong Age(SiteReport site) => site.HasAgeMs ? site.AgeMs : ulong.MaxValue;

    private SiteReport Aged(Report report)
    {
        SiteReport aged = report.Said.Clone();
        aged.AgeMs = (ulong)time.GetElapsedTime(report.At).TotalMilliseconds;
        return aged;
    }

    /// <summary>Keeps a report, unless there is a newer one. One without an age says nothing.</summary>
    private void Hear(SiteReport report)
    {
        Guid site = CommandMessages.Id(report.Id);
        if (!report.HasAgeMs || (_known.Count >= MostSites && !_known.ContainsKey(site)))
            return;
        Report heard = new(report, time.GetTimestamp() - (long)(report.AgeMs / 1000.0 * time.TimestampFrequency));
        _known.AddOrUpdate(site, heard, (_, known) => known.At >= heard.At ? known : heard);
    }

    private async Task ReportAsync(CancellationToken cancellationToken)
    {
        if (catalogue.Group.LeaderNodeId != options.RaftNodeId)
            return;
        SiteReport own = await DescribeAsync(cancellationToken);
        Hear(own);
        if (leadership.Leads || remote.LeaderAddresses.IsEmpty)
            return;
        using TimeLimit limit = new(LeaderTimeout, time, cancellationToken);
        try
        {
            SitesResponse all = await remote.ReportAsync(own, limit.Token);
            foreach (SiteReport other in all.Sites.Where(other => other.Id != own.Id))
                Hear(other);
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException or ObjectDisposedException)
        {
            // The next round tries again. A site with an older version never answers.
            cancellationToken.ThrowIfCancellationRequested();
        }
    }

    private async Task<SiteReport> DescribeAsync(CancellationToken cancellationToken)
    {
        SiteReport own = new()
        {
            Id = CommandMessages.Id(leadership.Site),
            Name = options.ClusterName,
            Leads = leadership.Leads,
            AgeMs = 0,
            Nodes = (uint)rpc.Nodes.Length,
            NodesConnected = (uint)(rpc.Nodes.Length - readiness.UnreachableNodes),
            Tables = (uint)served.Snapshot.Tables.Count,
        };
        own.Problems.AddRange((await ProblemsAsync(cancellationToken)).Take(MostProblems));
        FollowingResponse all = await following.AllAsync(cancellationToken);
        FollowedTable[] late = [.. all.Tables.Where(IsLate).OrderByDescending(Staleness)];
        own.LateTables = (uint)late.Length;
        own.Stalest.AddRange(late.Take(MostTables));
        own.BehindBytes = all.Tables.Aggregate(0UL, static (sum, table) => sum + table.Following.BehindBytes);
        ulong[] known = [.. all.Tables.Where(static table => table.Following.HasStalenessMs)
            .Select(static table => table.Following.StalenessMs)];
        if (known.Length > 0 && known.Length >= own.Tables)
            own.StalenessMs = known.Max();
        return own;
    }

    /// <summary>Of all nodes that answer. One that several have is named once.</summary>
    private async Task<IEnumerable<string>> ProblemsAsync(CancellationToken cancellationToken) =>
        readiness.Reasons().Select(reason => (Node: options.RaftNodeId, Reason: reason))
            .Concat((await AskOthersAsync(cancellationToken))
                .SelectMany(static other => (other.Answer.Sites?.Problems ?? []).Select(reason => (other.Node, Reason: reason))))
            .DistinctBy(static problem => problem.Reason)
            .Select(static problem => $"node {problem.Node}: {problem.Reason}")
            .Concat(readiness.Warnings()).Concat(gossip.Warnings());

    private static bool IsLate(FollowedTable table) => table.Following.State != Following.Types.State.Following
        || table.Following is { HasStalenessMs: true, StalenessMs: > LateMilliseconds };

    private static ulong Staleness(FollowedTable table) => table.Following.HasStalenessMs ? table.Following.StalenessMs : ulong.MaxValue;

    private Task<(long Node, NodeResponse Answer)[]> AskOthersAsync(CancellationToken cancellationToken) =>
        rpc.AskOthersAsync(new NodeRequest { Sites = new SitesRequest() }, PeerTimeout, cancellationToken);

    /// <summary>The latest status report of one site, with its time on this node's clock.</summary>
    /// <param name="Said">The report as the site sent it.</param>
    /// <param name="At">When the report was made: the time of its arrival minus its age, as a monotonic timestamp.</param>
    private sealed record Report(SiteReport Said, long At);
}
