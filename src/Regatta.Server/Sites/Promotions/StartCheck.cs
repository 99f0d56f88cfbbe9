using System.Collections.Concurrent;
using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.Members;
using Regatta.Server.Sites.Reports;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;
using HealthRequest = Regatta.Protocol.V1Ext.HealthRequest;

namespace Regatta.Server.Sites.Promotions;

/// <summary>
/// Checks that no other site was promoted while this node of the leader site was down. It runs at startup, and writes are blocked until it
/// clears <see cref="SiteState.Doubt"/>. Thread-safe.
/// </summary>
/// <remarks>
/// The node asks the promotable sites, and waits up to <c>replication.start-wait</c> for their answers. If one of them reports a later
/// epoch or refuses the call, writes stay blocked, even across restarts. They resume when that site agrees that this one leads, or the
/// operator overrides the check. See docs/design/decisions/0062.
/// </remarks>
internal sealed partial class StartCheck(
    SiteLeadership leadership, EpochGossip gossip, PromotionRights rights, TableCatalogue catalogue, ServedTables served,
    HistoryBreaks breaks, IRemoteSites sites, SiteRpc rpc, LatestReports reports, ServerOptions options, TimeProvider time,
    StoredRefusals refusals, NodeDirectory directory, ILogger<StartCheck> logger)
{
    // The maximum number of sites to ask whether a promotion has happened. Without access rules, every site is promotable, so there can be
    // many. A sample is enough, because sites tell each other about promotions.
    private const int MostSites = 16;

    private static readonly TimeSpan Interval = TimeSpan.FromMilliseconds(250);

    private readonly ConcurrentDictionary<SiteNodeRecord, Answer> _answers = new();
    private readonly Signal _answered = new();
    private volatile SiteNodeRecord[] _silent = [];

    /// <summary>Whether this site leads, and this node has finished checking that no other site was promoted.</summary>
    public bool IsSure => leadership.Current is { Leads: true, Doubt: null };

    private bool MustAsk => leadership.Current is { Role: SiteRole.Leader or SiteRole.Recovered, Doubt: not null };

    private IEnumerable<SiteNodeRecord> Promotable => gossip.Known().Where(node => node.Site != leadership.Site && rights.MayLead(node));

    /// <summary>
    /// Returns a warning for each site that might have been promoted while this node was down: the site did not answer when asked at
    /// startup, and still sends no health reports.
    /// </summary>
    public IEnumerable<string> Warnings() => _silent
        .Where(node => IsSure && reports.IsSilent(node.Site) && Promotable.Any(known => known.Site == node.Site))
        .Select(static node => $"this site has started without an answer from site {node.Name}, which may have been promoted");

    /// <summary>
    /// Ends the startup check at once if there is no site to ask about a missed promotion. Call this after the node has loaded the
    /// catalogue and the tables.
    /// </summary>
    public void EndIfNeedless()
    {
        if (!MustAsk || (!Promotable.Any() && !directory.MayLackWrites))
            leadership.Report(new SiteEvent.Judge(Doubt: null));
    }

    /// <summary>
    /// Asks other sites whether one of them was promoted while this node was down. Returns once writes no longer have to wait for the
    /// answers. Call this after <see cref="EndIfNeedless"/>.
    /// </summary>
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

        // A site has answered once a majority of its nodes have. Promoting it also takes a majority, so at least one of those nodes would
        // have taken part.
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
            if (leadership.Leads && !directory.MayLackWrites && answers.Values.Any(static answer => answer.IsAhead))
            {
                LogOldDisks();
                directory.SetMayLackWrites(true);
            }

            doubt = await breaks.RecordLostWritesAsync(stopping);
        }

        if (doubt is null)
        {
            _silent = silent;
            foreach (SiteNodeRecord site in silent)
                LogSilent(site.Name);
        }

        leadership.Report(new SiteEvent.Judge(doubt));
    }

    /// <summary>
    /// Polls the other nodes of this site, and unblocks writes on this node if one of them accepts writes. In that case only this node has
    /// restarted, so it need not wait for other sites to confirm that this site still leads.
    /// </summary>
    private async Task AskPeersAsync(CancellationToken ending)
    {
        for (; MustAsk; await Task.Delay(Interval, time, ending))
        {
            var peers = await rpc.AskOthersAsync(new NodeRequest { Health = new HealthRequest() }, Interval, ending);
            if (!directory.MayLackWrites && peers.Any(static peer => peer.Answer.Health is { AcceptsWrites: true }))
                leadership.Report(new SiteEvent.Judge(Doubt: null));
        }
    }

    /// <summary>
    /// Polls a node of another site until it accepts this site as the leader site. If the node refuses and then stops answering, its
    /// refusal still counts.
    /// </summary>
    private async Task AskAsync(SiteNodeRecord node, CancellationToken ending)
    {
        for (; _answers.GetValueOrDefault(node) is not { Refusal: null }; await Task.Delay(Interval, time, ending))
        {
            using TimeLimit limit = new(RoundTrips.Longest, time, ending);
            try
            {
                Task<string?> meeting = ObjectionAsync(new Uri(node.Address), limit.Token);
                Task<bool> comparing = IsAheadAsync(node, limit.Token);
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
    /// <exception cref="LeaderSiteException">The node itself has not answered.</exception>
    private async Task<bool> IsAheadAsync(SiteNodeRecord node, CancellationToken cancellationToken)
    {
        ulong target = SharedAddress.TargetOf(node, gossip.Known());
        InventoryRequest request = new() { HistoryId = CommandMessages.Id(catalogue.History), NodeId = target };
        InventoryResponse theirs;
        try
        {
            theirs = await sites.InventoryAsync(new Uri(node.Address), request, cancellationToken);
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.Refused && target == 0)
        {
            // Reading another site's revisions requires the 'follow' right, which a leader site does not always have. Assume that the other
            // site is not ahead.
            return false;
        }

        // At a shared address, any node answers the gossip. Only this answer shows that the node itself knows of no promotion.
        if (target != 0 && (theirs.Node?.NodeId != target || CommandMessages.Read(theirs.Catalogue?.Epoch) > leadership.Latest))
            throw new LeaderSiteException(LeaderSiteFailure.Unreachable, $"node {target} has not confirmed this site's epoch");

        // If the catalogue is behind, this site may have lost whole tables, and new tables could reuse their revisions. Skip this check if
        // a recovery has ever been recorded, because new tables then start above any lost revisions anyway.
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

    /// <summary>The result of checking with one node of another site.</summary>
    /// <param name="Refusal">Why this site must not accept writes yet, or null if that node has no objection.</param>
    /// <param name="IsAhead">Whether that node has writes that this site has lost.</param>
    private sealed record Answer(string? Refusal, bool IsAhead);
}
