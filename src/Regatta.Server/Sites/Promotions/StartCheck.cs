using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.RaftLog;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Reports;
using Regatta.Tables;
using HealthRequest = Regatta.Protocol.V1Ext.HealthRequest;

namespace Regatta.Server.Sites.Promotions;

/// <summary>
/// Checks, when a node of the leader site starts, that no other site was promoted while it was down. Writes are blocked until the check
/// clears <see cref="SiteState.Doubt"/>. Thread-safe.
/// </summary>
/// <remarks>
/// The node asks the promotable sites, and waits up to <c>replication.start-wait</c> for their answers. If a site objects, writes stay
/// blocked, even across restarts, until it stops objecting or the operator overrides it. See docs/design/decisions/0062.
/// </remarks>
internal sealed partial class StartCheck(
    SiteLeadership leadership, EpochGossip gossip, PromotionRights rights, TableCatalogue catalogue, ServedTables served,
    HistoryBreaks breaks, IRemoteSites sites, SiteRpc rpc, LatestReports reports, ServerOptions options, TimeProvider time,
    StoredRefusals refusals, ILogger<StartCheck> logger)
{
    // Limits how many sites are asked, since without access rules every site is promotable. A sample is enough in a large fleet, because
    // gossip spreads the news of a promotion.
    private const int MostSites = 16;

    private static readonly TimeSpan Interval = TimeSpan.FromMilliseconds(250);

    private readonly ConcurrentDictionary<SiteNodeRecord, Answer> _answers = new();
    private readonly Signal _answered = new();
    private volatile SiteNodeRecord[] _silent = [];

    /// <summary>Whether this site leads, and this node has finished checking that no other site was promoted.</summary>
    public bool IsSure => leadership.Current is { Leads: true, Doubt: null };

    private bool MustAsk => leadership.Current is { Role: SiteRole.Leader or SiteRole.Recovered, Doubt: not null };

    private IEnumerable<SiteNodeRecord> Promotable => gossip.Known().Where(node => node.Site != leadership.Site && rights.MayLead(node));

    /// <summary>Returns a warning for each site that did not answer the startup check and has still not reported.</summary>
    public IEnumerable<string> Warnings() => _silent
        .Where(node => IsSure && reports.IsSilent(node.Site) && Promotable.Any(known => known.Site == node.Site))
        .Select(static node => $"this site has started without an answer from site {node.Name}, which may have been promoted");

    /// <summary>
    /// Ends the startup check at once if there is no site to ask. Call this after the node has loaded the catalogue and the tables.
    /// </summary>
    public void EndIfNeedless()
    {
        if (!MustAsk || !Promotable.Any())
            leadership.Report(new SiteEvent.Judge(Doubt: null));
    }

    /// <summary>Runs the startup check to its end. Call this after <see cref="EndIfNeedless"/>.</summary>
    public async Task RunAsync(CancellationToken stopping)
    {
        SiteNodeRecord[][] asked = MustAsk ? ChooseSites() : [];
        foreach (SiteNodeRecord node in asked.SelectMany(static site => site).Where(HasRefused))
            _answers[node] = Refusal(node, "it objected before this node restarted, and has not answered since");
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(stopping);
        Task asking = Task.WhenAll(
            asked.SelectMany(static site => site).Select(node => AskAsync(node, ending.Token)).Append(AskPeersAsync(ending.Token)));
        try
        {
            for (long began = time.GetTimestamp(); MustAsk; stopping.ThrowIfCancellationRequested())
            {
                NextChange next = new();
                next.Of(_answered, leadership.Changed);
                await JudgeAsync(asked, hasWaited: time.GetElapsedTime(began) >= options.ReplicationStartWait, stopping);
                await next.WaitAsync(Interval, time, stopping);
            }

            refusals.Replace([]);
            leadership.Report(new SiteEvent.Judge(Doubt: null));
        }
        finally
        {
            await ending.CancelAsync();
            await asking.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    private static Answer Refusal(SiteNodeRecord node, string objection) => new(
        $"holding writes, because site {node.Name} may have been promoted: {objection}. To accept writes anyway, "
            + $"run `regatta site promote --force --skip-sites {node.Name}`",
        IsAhead: false);

    private bool HasRefused(SiteNodeRecord node) => refusals.Addresses.Contains(node.Address);

    private SiteNodeRecord[][] ChooseSites() =>
    [
        .. Promotable.GroupBy(static node => node.Site).Shuffle().OrderByDescending(site => site.Any(HasRefused)).Take(MostSites)
            .Select(Enumerable.ToArray),
    ];

    private async Task JudgeAsync(SiteNodeRecord[][] asked, bool hasWaited, CancellationToken stopping)
    {
        Dictionary<SiteNodeRecord, Answer> answers = new(_answers);
        refusals.Replace([.. answers.Where(static one => one.Value.Refusal is not null).Select(static one => one.Key.Address)]);

        // Answers from a majority of a site's nodes are enough, because a promotion needs a majority too.
        SiteNodeRecord[] silent = [.. asked.Where(site => 2 * site.Count(answers.ContainsKey) <= site.Length).Select(Enumerable.First)];
        string? doubt = asked.SelectMany(static site => site).Select(node => answers.GetValueOrDefault(node)?.Refusal).Max();
        if (doubt is null && silent.Length > 0 && !hasWaited)
        {
            IEnumerable<string> names = silent.Select(static node => node.Name).Order(StringComparer.Ordinal);
            doubt = $"asking {string.Join(", ", names)} whether another site was promoted";
        }

        if (doubt is null)
        {
            // If another site is ahead, this site has lost writes. Create history breaks, so that the lost revision numbers are not reused.
            // This does not apply after `regatta site recover`, where the site fetches the lost writes instead.
            if (leadership.Leads && answers.Values.Any(static answer => answer.IsAhead))
            {
                LogOldDisks();
                await breaks.BreakAllAsync(stopping);
            }

            _silent = silent;
            foreach (SiteNodeRecord site in silent)
                LogSilent(site.Name);
        }

        leadership.Report(new SiteEvent.Judge(doubt));
    }

    /// <summary>
    /// Polls the other nodes of this site, and ends the startup check if one of them accepts writes. In that case only this node has
    /// restarted, not the whole site.
    /// </summary>
    private async Task AskPeersAsync(CancellationToken ending)
    {
        for (; MustAsk; await Task.Delay(Interval, time, ending))
        {
            var peers = await rpc.AskOthersAsync(new NodeRequest { Health = new HealthRequest() }, Interval, ending);
            if (peers.Any(static peer => peer.Answer.Health is { AcceptsWrites: true }))
                leadership.Report(new SiteEvent.Judge(Doubt: null));
        }
    }

    /// <summary>
    /// Keeps asking a node until it agrees that this site leads. An objection stays in effect even if the node stops answering.
    /// </summary>
    private async Task AskAsync(SiteNodeRecord node, CancellationToken ending)
    {
        for (; _answers.GetValueOrDefault(node) is not { Refusal: null }; await Task.Delay(Interval, time, ending))
        {
            using TimeLimit limit = new(RoundTrips.Longest, time, ending);
            try
            {
                Task<string?> meeting = ObjectionAsync(new Uri(node.Address), limit.Token);
                Task<bool> comparing = IsAheadAsync(new Uri(node.Address), limit.Token);
                await ((Task)Task.WhenAll(meeting, comparing)).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
                _answers[node] = await meeting is { } objection ? Refusal(node, objection) : new Answer(Refusal: null, await comparing);
                _answered.Raise();
            }
            catch (Exception e)
                when (e is LeaderSiteException or InvalidDataException or OperationCanceledException or TableClosedException)
            {
                // The node did not answer. Ask again after the interval.
            }
        }
    }

    /// <summary>Asks a node of another site whether it still accepts this site as the leader site.</summary>
    /// <returns>The node's objection if it refuses the call or knows of a later epoch, otherwise null.</returns>
    private async Task<string?> ObjectionAsync(Uri node, CancellationToken cancellationToken)
    {
        try
        {
            return CommandMessages.Read((await gossip.MeetAsync(node, cancellationToken))?.Epoch) is var epoch && epoch > leadership.Latest
                ? $"it follows epoch {epoch.Number}, a newer promotion that this site cannot verify"
                : null;
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.Refused)
        {
            return $"it refuses this site ({e.Message})";
        }
    }

    /// <summary>
    /// Whether another site's node has writes from this site's epoch that are missing here, which means that this site has started from
    /// outdated disks.
    /// </summary>
    private async Task<bool> IsAheadAsync(Uri node, CancellationToken cancellationToken)
    {
        InventoryResponse theirs;
        try
        {
            theirs = await sites.InventoryAsync(node, new() { HistoryId = CommandMessages.Id(catalogue.History) }, cancellationToken);
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.Refused)
        {
            // Reading another site's revisions requires the 'follow' right, which a leader site does not always have. Assume that the other
            // site is not ahead.
            return false;
        }

        // Compare the catalogue's revisions only if it has never recorded a recovery. After a recovery, new tables start above any lost
        // revisions anyway.
        if (theirs.Catalogue is { } listed && catalogue.RecoveryRevision == 0 && await LacksAsync(catalogue.Group, listed))
            return true;
        foreach (InventoryTable row in theirs.Tables)
        {
            if (served.Snapshot.Find((long)row.Incarnation) is { } own && leadership.HasBegun(own) && await LacksAsync(own.Group, row))
                return true;
        }

        return false;

        async Task<bool> LacksAsync(ITableGroup group, InventoryTable row)
        {
            if (CommandMessages.Read(row.Epoch) != catalogue.Epoch || row.Revision <= (ulong)group.Reader.Revision)
                return false;
            return (await group.ReadBarrierAsync(cancellationToken)).Succeeded
                ? row.Revision > (ulong)group.Reader.Revision
                : throw new OperationCanceledException("The table has no leader yet.");
        }
    }

    [LoggerMessage(LogLevel.Warning, "Leader site starts without an answer from site {Site}, which may have been promoted")]
    private partial void LogSilent(string site);

    [LoggerMessage(LogLevel.Warning, "Leader site starts from old disks: another site has revisions that it lacks")]
    private partial void LogOldDisks();

    /// <param name="Refusal">The reason why this answer blocks writes, or null if it does not block them.</param>
    private sealed record Answer(string? Refusal, bool IsAhead);
}
