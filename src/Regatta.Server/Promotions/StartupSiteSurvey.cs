using System.Collections.Concurrent;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;

namespace Regatta.Server.Promotions;

/// <summary>
/// Asks the promotable sites whether one was promoted while this node was down, or has writes that this site has lost. It waits for the
/// calls of those without an address (<see cref="CallerConsents"/>). An objection is stored, so it still counts if that site falls silent
/// and this node restarts. Only its properties are thread-safe.
/// </summary>
internal sealed class StartupSiteSurvey(
    SiteLeadership leadership, EpochGossip gossip, SiteNodeRegistry registry, PromotionRights rights, TableCatalogue catalogue,
    InventoryComparison comparison, NewerDataHold hold, CallerConsents callers, ObjectionFile objections, IRemoteSiteClient sites,
    PeerRpcClient rpc, ServerOptions options, TimeProvider time)
{
    public static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(250);

    // Without access rules, every site is promotable. A sample is enough, because sites tell each other about promotions.
    private const int MaxSites = 16;

    private readonly ConcurrentDictionary<SiteNodeRecord, Response> _responses = new();

    // Nodes that have answered with a higher revision of a table that has no Raft leader here yet. They are not silent, and never time out.
    private readonly ConcurrentDictionary<SiteNodeRecord, bool> _awaitingComparison = new();
    private readonly ConcurrentDictionary<long, bool> _heardPeers = new();
    private volatile PeerStartupFacts _peers = new();
    private Polling? _polling;
    private long _epochNumber;

    /// <summary>The answers of the running survey.</summary>
    public IReadOnlyDictionary<SiteNodeRecord, Response> Responses => _responses;

    /// <summary>Ends when the running survey has waited long enough. Each survey has its own; null if none runs.</summary>
    public Task? RunningTimeout => _polling?.Timeout;

    public WakeAllSignal Changed { get; } = new();

    public IEnumerable<SiteNodeRecord> PromotableNodes =>
        registry.AddressableNodes().Where(node => node.Site != leadership.SiteId && rights.MayLead(node));

    /// <summary>Whether there is a site to ask or to wait for, or one that is known to be ahead.</summary>
    public bool IsNeeded => PromotableNodes.Any() || callers.HasSites || hold.Sites.Count > 0;

    /// <inheritdoc cref="SiteNodeRegistry.FollowsOwnAddress"/>
    public bool FollowsOwnAddress => registry.FollowsOwnAddress;

    /// <summary>Whether the responses are about an earlier epoch.</summary>
    public bool IsOutdated => _epochNumber != catalogue.Epoch.Number;

    /// <summary>Adds the responses so far to the facts. The first call starts the survey.</summary>
    public StartupFacts AddResponses(StartupFacts facts, CancellationToken stopping)
    {
        Polling polling = _polling ??= Start(stopping);
        bool hasTimedOut = polling.Timeout.IsCompletedSuccessfully && _awaitingComparison.IsEmpty;
        Dictionary<SiteNodeRecord, Response> responses = new(_responses);
        SiteNodeRecord[] responders = [.. polling.NodesBySite.SelectMany(static site => site).Where(responses.ContainsKey)];
        hold.Add(_epochNumber, responders.Where(node => responses[node].IsAhead).Select(static node => node.Name));
        // A promotion takes a majority of a site's nodes, so any majority has a node that took part.
        IEnumerable<string> silent = polling.NodesBySite.Where(site => 2 * site.Count(responses.ContainsKey) <= site.Length)
            .Select(static site => site[0].Name);
        // Such a site cannot have been promoted, so its silence is no cause for a warning.
        if (facts.Site.IsLeaderSite && !hasTimedOut)
            silent = silent.Concat(callers.ListSilentSites());
        return facts with
        {
            Refusal = responders.FirstOrDefault(node => responses[node].Refusal is not null) is { } refuser
                ? new(refuser.Name, responses[refuser].Refusal!)
                : null,
            SitesAhead = hold.Sites,
            SilentSites = [.. silent.Distinct()],
            HasTimedOut = hasTimedOut,
            IsCopy = facts.IsCopy || _peers.IsDirectoryCopy,
            AwaitsPeers = polling.AsksPeers && 2 * (_heardPeers.Count + 1) <= rpc.NodeIds.Length,
            PeerAcceptsWrites = _peers.AnyNodeAcceptsWrites,
            PeerKnowsNewerData = _peers.KnowsNewerData,
        };
    }

    /// <summary>Stops asking, and forgets the responses.</summary>
    public async Task StopAsync()
    {
        if (_polling is not { } polling)
            return;
        _polling = null;
        await polling.Stopping.CancelAsync();
        await polling.Loops.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        polling.Stopping.Dispose();
        _responses.Clear();
        _heardPeers.Clear();
        _peers = new PeerStartupFacts();
    }

    /// <exception cref="IOException">The caller must try again.</exception>
    public void StoreObjections() => objections.ReplaceNodes(GetObjections());

    private IEnumerable<Objection> GetObjections()
    {
        foreach ((SiteNodeRecord node, Response response) in _responses)
        {
            if (response.IsAhead)
                yield return new Objection.IsAhead(node.Address, _epochNumber);
            else if (response.Refusal is not null)
                yield return new Objection.Refuses(node.Address);
        }
    }

    private Polling Start(CancellationToken stopping)
    {
        _epochNumber = catalogue.Epoch.Number;
        foreach (SiteNodeRecord node in PromotableNodes)
        {
            if (objections.Contains(new Objection.IsAhead(node.Address, _epochNumber)))
                _responses[node] = new Response(Refusal: null, IsAhead: true);
            else if (objections.Contains(new Objection.Refuses(node.Address)))
                _responses[node] = Response.Refused("it objected before this node restarted, and has not answered since");
        }

        SiteNodeRecord[][] sample =
        [
            .. PromotableNodes.GroupBy(static node => node.Site).Shuffle().OrderByDescending(site => site.Any(_responses.ContainsKey))
                .Take(MaxSites).Select(Enumerable.ToArray).OrderBy(static site => site[0].Name, StringComparer.Ordinal),
        ];
        CancellationTokenSource source = CancellationTokenSource.CreateLinkedTokenSource(stopping);
        IEnumerable<Task> loops = sample.SelectMany(static site => site).Select(node => PollNodeAsync(node, source.Token));
        bool asksPeers = sample.Length > 0 || callers.HasSites;
        Task peers = asksPeers ? PollLocalSiteNodesAsync(source.Token) : Task.CompletedTask;
        Task timeout = new SilenceTimer(time).WaitAsync(options.PromotionCheckTimeout, source.Token);
        return new Polling(sample, asksPeers, timeout, source, Task.WhenAll([.. loops, peers, timeout]));
    }

    private async Task PollLocalSiteNodesAsync(CancellationToken stopping)
    {
        for (; ; await Task.Delay(PollInterval, time, stopping))
        {
            var responses = await rpc.CallPeersAsync(new NodeRequest { Health = new() }, PollInterval, stopping);
            (PeerStartupFacts before, int heardBefore) = (_peers, _heardPeers.Count);
            foreach ((long node, NodeResponse response) in responses.Where(static peer => peer.Response.Health is not null))
            {
                hold.Add(response.Health.SitesAhead);
                callers.Add(response.Health.ConsentingNodes);
                _peers = PeerStartupFacts.Merge(_peers, response.Health);
                _heardPeers[node] = true;
            }

            if (_peers != before || _heardPeers.Count != heardBefore)
                Changed.Raise();
        }
    }

    /// <summary>Polls a node of another site until it accepts this site as the leader site.</summary>
    private async Task PollNodeAsync(SiteNodeRecord node, CancellationToken stopping)
    {
        for (; _responses.GetValueOrDefault(node) is not { Refusal: null }; await Task.Delay(PollInterval, time, stopping))
        {
            using TimeLimit limit = new(RoundTripTracker.MaxTimeout, time, stopping);
            try
            {
                _responses[node] = await AskAsync(node, limit.Token, stopping);
                Changed.Raise();
            }
            catch (Exception e)
                when (e is LeaderSiteException or InvalidDataException or OperationCanceledException or TableClosedException)
            {
                // No response: ask again.
            }

            _awaitingComparison.TryRemove(node, out _);
        }
    }

    /// <exception cref="LeaderSiteException">The node itself has not answered.</exception>
    private async Task<Response> AskAsync(SiteNodeRecord node, CancellationToken callLimit, CancellationToken stopping)
    {
        ulong target = SharedAddressForwarder.TargetNodeIdOf(node, registry.AddressableNodes());
        Task<Meeting?> exchange = gossip.ExchangeWithAsync(new Uri(node.Address), callLimit);
        Task<bool> isAhead = HasNewerDataAsync(node, target, callLimit, stopping);
        await ((Task)Task.WhenAll(exchange, isAhead)).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);

        Meeting? meeting;
        try
        {
            meeting = await exchange;
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.Refused)
        {
            return Response.Refused($"it refuses this site ({e.Message})");
        }

        SiteEpoch epoch = CommandProtoMapper.FromProto(meeting?.Epoch);
        if (epoch > leadership.LatestEpoch)
            return Response.Refused($"it follows epoch {epoch.Number}, a newer promotion that this site cannot verify");

        try
        {
            return new Response(Refusal: null, IsAhead: await isAhead);
        }
        catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.Refused)
        {
            if (MustListRevisions(meeting))
                return Response.Refused($"it refuses to list its revisions ({e.Message})");
            // At a shared address, another node might have answered the gossip.
            if (target != 0)
                throw;
            return new Response(Refusal: null, IsAhead: false);
        }
    }

    /// <summary>Whether it is an objection if the node that sent this answer refuses to list its revisions.</summary>
    private bool MustListRevisions(Meeting? answer)
    {
        // A rebuilt site expects to lack writes, and asks again when it catches up.
        if (!leadership.IsLeaderSite)
            return false;
        // A node of an earlier epoch has no writes of this one.
        return answer is not null && CommandProtoMapper.FromProto(answer.Epoch) >= leadership.LatestEpoch;
    }

    /// <param name="target">The node's id if it shares its address with others, else 0.</param>
    /// <exception cref="LeaderSiteException">The node has refused, or has not answered itself.</exception>
    private async Task<bool> HasNewerDataAsync(SiteNodeRecord node, ulong target, CancellationToken callLimit, CancellationToken stopping)
    {
        InventoryRequest request = new()
        {
            HistoryId = CommandProtoMapper.Id(catalogue.HistoryId),
            NodeId = target,
            LeaderSite = CommandProtoMapper.Id(leadership.SiteId),
        };
        InventoryResponse remote = await sites.GetInventoryAsync(new Uri(node.Address), request, callLimit);
        // At a shared address, any node answers the gossip. Only this response shows that the node itself knows of no promotion.
        if (target != 0
            && (remote.Node?.NodeId != target || CommandProtoMapper.FromProto(remote.Catalogue?.Epoch) > leadership.LatestEpoch))
            throw new LeaderSiteException(LeaderSiteFailure.Unreachable, $"node {target} has not confirmed this site's epoch");
        return await comparison.IsAheadAsync(remote, () => _awaitingComparison[node] = true, stopping)
            ?? throw new OperationCanceledException("A table cannot be compared yet.");
    }

    public sealed record Response(string? Refusal, bool IsAhead)
    {
        public static Response Refused(string reason) => new(reason, IsAhead: false);
    }

    private sealed record Polling(
        SiteNodeRecord[][] NodesBySite, bool AsksPeers, Task Timeout, CancellationTokenSource Stopping, Task Loops);
}
