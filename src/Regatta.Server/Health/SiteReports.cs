using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.RaftLog;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Members;
using Regatta.Server.Monitoring;
using Regatta.Server.Options;
using Regatta.Server.Sites;

namespace Regatta.Server.Health;

/// <summary>
/// Collects the status of all sites for operators. In each site one node reports: the Raft leader of the catalogue (the list of tables).
/// Follower sites send their reports to the leader site and get those of the other sites back. Thread-safe.
/// </summary>
internal sealed class SiteReports(
    ServerOptions options, SiteLeadership leadership, TableCatalogue catalogue, SiteCheck check, LatestReports latest,
    TablePositions positions, Readiness readiness, EpochGossip gossip, SiteRpc rpc, IRemoteSites remote, TimeProvider time,
    ILogger<SiteReports> logger)
{
    private const int MostProblems = 10;

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(2);

    // A node that is paused must not make the leader site's answer late.
    private static readonly TimeSpan PeerTimeout = TimeSpan.FromMilliseconds(500);
    private static readonly TimeSpan LeaderTimeout = TimeSpan.FromSeconds(2);

    // The clock of the leader site's node in its last answer, and when that arrived. Only the reporting loop uses it.
    private (ClockReading? Reading, TimeSpan Arrived) _leaderClock;

    /// <summary>Reports this site until it is cancelled.</summary>
    public Task RunAsync(CancellationToken cancellationToken) => WorkLoop.RunAsync(ReportAsync, Interval, time, logger, cancellationToken);

    /// <summary>What this node knows: its own site first, then the leader site, then by name.</summary>
    public SitesResponse LocalWithPositions()
    {
        Dictionary<Guid, SiteReport> sites = latest.All();
        sites.TryAdd(leadership.Site, new SiteReport { Id = CommandMessages.Id(leadership.Site), Name = options.ClusterName });
        foreach (SiteNodeRecord silent in gossip.Known())
            sites.TryAdd(silent.Site, new SiteReport { Id = CommandMessages.Id(silent.Site), Name = silent.SiteName });

        // The last report of a lost leader site still says that it leads.
        if (leadership.Latest is { Number: > 0 } epoch)
        {
            foreach ((Guid id, SiteReport site) in sites)
                site.Leads = id == epoch.Site;
        }

        sites[leadership.Site].Leads = leadership.Leads;
        SitesResponse reply = new() { Problems = { readiness.Reasons().Take(MostProblems) } };
        reply.Sites.AddRange(sites.Where(site => site.Key == leadership.Site || !WasRebuilt(site.Value, sites.Values))
            .OrderByDescending(site => site.Key == leadership.Site).ThenByDescending(static site => site.Value.Leads)
            .ThenBy(static site => site.Value.Name, StringComparer.Ordinal)
            .Select(static site => site.Value));
        return reply;
    }

    /// <summary>What this node knows, for clients. Positions and feedback are left out, because they could reveal values.</summary>
    public SitesResponse Local()
    {
        SitesResponse all = LocalWithPositions();
        foreach (SiteReport site in all.Sites)
        {
            site.WantedTables.Clear();
            site.Positions.Clear();
            site.Feedback.Clear();
        }

        return all;
    }

    /// <summary>What the nodes of this site know together.</summary>
    public async Task<SitesResponse> AllAsync(CancellationToken cancellationToken)
    {
        await RefreshAsync(cancellationToken);
        return Local();
    }

    /// <summary>Fetches the reports that the other nodes of this site have.</summary>
    public async Task RefreshAsync(CancellationToken cancellationToken)
    {
        TimeSpan asked = latest.Now;
        var others = await rpc.AskOthersAsync(new NodeRequest { Sites = new SitesRequest() }, PeerTimeout, cancellationToken);
        foreach (SiteReport report in others.SelectMany(static other => other.Answer.Sites?.Sites ?? []))
            latest.AddAnswer(report, asked);
    }

    /// <summary>At the leader site: takes the report of another site.</summary>
    /// <exception cref="InvalidDataException">It is malformed.</exception>
    public async Task<SitesResponse> AnswerAsync(SiteReport theirs, CancellationToken cancellationToken)
    {
        latest.AddPushed(theirs, LeaderTimeout);
        await RefreshAsync(cancellationToken);
        SitesResponse reply = LocalWithPositions();
        reply.Answered = latest.ReadClock();
        return reply;
    }

    /// <summary>A site that has lost all its disks returns with a new id. The old one never reports again.</summary>
    private static bool WasRebuilt(SiteReport site, IEnumerable<SiteReport> all) =>
        Diagnosis.IsSilent(site) && site.Name != ServerOptions.DefaultClusterName
            && all.Any(other => other.Name == site.Name && Age(other) < Age(site));

    private static ulong Age(SiteReport site) => site.HasAgeMs ? site.AgeMs : ulong.MaxValue;

    private async Task ReportAsync(CancellationToken cancellationToken)
    {
        if (catalogue.Group.LeaderNodeId != options.RaftNodeId)
            return;
        TimeSpan began = latest.Now;
        CheckedSite site = await check.RunAsync(withDetails: false, cancellationToken);
        SiteReport own = site.Report;
        own.WantedTables.AddRange(site.WantedTables.Distinct().Take(TablePositions.MostTables));
        own.Positions.AddRange(positions.Describe(latest.All().Values));
        own.Feedback.AddRange(site.Feedback);
        latest.AddAnswer(own, began);
        if (!leadership.Leads && !remote.LeaderAddresses.IsEmpty)
            await SendAsync(own, began, cancellationToken);
    }

    private async Task SendAsync(SiteReport own, TimeSpan made, CancellationToken cancellationToken)
    {
        using TimeLimit limit = new(LeaderTimeout, time, cancellationToken);
        TimeSpan asked = latest.Now;
        SiteReport sent = LatestReports.WithAge(own, asked - made);
        if (_leaderClock is ({ } reading, var arrived))
            sent.NotBefore = new ClockReading(reading) { Ms = reading.Ms + (long)(made - arrived).TotalMilliseconds };
        try
        {
            SitesResponse all = await remote.ReportAsync(sent, limit.Token);
            _leaderClock = (all.Answered, latest.Now);
            foreach (SiteReport other in all.Sites.Where(other => other.Id != own.Id))
                latest.AddAnswer(other, asked);
        }
        catch (Exception e) when (e is LeaderSiteException or OperationCanceledException or InvalidDataException or ObjectDisposedException)
        {
            // The next round tries again. A site with an older version never answers.
            cancellationToken.ThrowIfCancellationRequested();
        }
    }
}
