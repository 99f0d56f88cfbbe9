using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Server.Health;
using Regatta.Server.Leadership;
using Regatta.Server.Peers;

namespace Regatta.Server.Promotions;

/// <summary>
/// Makes all nodes of the leader site hold writes once one of them has found a trusted site ahead. Only a new epoch ends the hold.
/// Thread-safe.
/// </summary>
/// <remarks>
/// Each node stores the hold in its own file, because a write to the catalogue would fork it from the newer copy. A node that holds keeps
/// telling its peers, and a node that starts asks them (<see cref="StartupSiteSurvey"/>).
/// </remarks>
internal sealed partial class NewerDataHold : IPeerRequestHandler, IReportPart
{
    // Without TLS, a caller can invent names.
    private const int MaxSites = 10_000;

    private static readonly TimeSpan RepeatInterval = TimeSpan.FromMilliseconds(250);

    private readonly WakeAllSignal _changed = new();
    private readonly SiteLeadership _leadership;
    private readonly WriteGate _gate;
    private readonly ObjectionFile _objections;
    private readonly PeerRpcClient _rpc;
    private readonly TimeProvider _time;
    private readonly ILogger _logger;

    public NewerDataHold(
        SiteLeadership leadership, WriteGate gate, ObjectionFile objections, PeerRpcClient rpc, TimeProvider time,
        ILogger<NewerDataHold> logger)
    {
        (_leadership, _gate, _objections, _rpc, _time, _logger) = (leadership, gate, objections, rpc, time, logger);
        foreach (IGrouping<long, string> stored in objections.SitesAhead.GroupBy(static line => line.Epoch, static line => line.Site))
            gate.Apply(new RecoveryEvent.NewerDataFound(stored.Key, [.. stored]));
    }

    /// <summary>The names of the sites that are ahead. Empty unless this node holds writes for them.</summary>
    public IReadOnlyList<string> Sites => _gate.Recovery.SitesAheadOf(_leadership.Current);

    public IEnumerable<PeerRoute> Routes => [new(NodeRequest.RequestOneofCase.SitesAhead, Receive)];

    /// <summary>Holds this node's writes at once. Does nothing unless this site leads in that epoch.</summary>
    /// <param name="epoch">The number of the epoch in which the sites were compared with this one.</param>
    public void Add(long epoch, IEnumerable<string> sites)
    {
        SiteState site = _leadership.Current;
        IReadOnlyList<string> known = Sites;
        string[] added = [.. sites.Except(known).Take(MaxSites - known.Count)];
        if (added.Length == 0 || !site.IsLeaderSite || site.AppliedEpoch.Number != epoch)
            return;
        _gate.Apply(new RecoveryEvent.NewerDataFound(epoch, added));
        _changed.Raise();
        LogHolding(NameList.FormatNames(added), epoch);
    }

    /// <param name="found">A peer's hold. Null if it has none.</param>
    public void Add(SitesAhead? found)
    {
        if (found is not null)
            Add(found.Epoch, found.Sites);
    }

    public void AddToNodeReport(NodeHealth report) => report.SitesAhead = ToMessage();

    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAllAsync(
        [
            token => WorkLoop.RunAsync(TellPeersAsync, [_changed, _leadership.Changed], _time, _logger, token),
            token => WorkLoop.RunAsync(StoreAsync, [_changed, _leadership.Changed], _time, _logger, token),
        ],
        stopping);

    private NodeResponse Receive(NodeRequest request)
    {
        Add(request.SitesAhead);
        return new NodeResponse();
    }

    private SitesAhead? ToMessage()
    {
        (RecoveryState recovery, SiteState site) = (_gate.Recovery, _leadership.Current);
        IReadOnlyList<string> sites = recovery.SitesAheadOf(site);
        return sites.Count == 0 ? null : new SitesAhead { Epoch = site.AppliedEpoch.Number, Sites = { sites } };
    }

    private async Task<TimeSpan> TellPeersAsync(CancellationToken stopping)
    {
        if (ToMessage() is not { } message || !_rpc.PeerIds.Any())
            return Timeout.InfiniteTimeSpan;
        await _rpc.CallPeersAsync(new NodeRequest { SitesAhead = message }, RepeatInterval, stopping);
        return RepeatInterval;
    }

    private Task<TimeSpan> StoreAsync(CancellationToken stopping)
    {
        // The catalogue of a node that has just started can be older than the hold.
        long epoch = _leadership.Current.AppliedEpoch.Number;
        if (_gate.Recovery.NewerData is { } found && found.Epoch >= epoch)
            _objections.ReplaceSitesAhead(found.Sites.Select(site => new Objection.SiteIsAhead(site, found.Epoch)));
        else
            _objections.ReplaceSitesAhead([]);
        return Task.FromResult(Timeout.InfiniteTimeSpan);
    }

    [LoggerMessage(LogLevel.Warning,
        "Leader site holds writes, because it has lost revisions of epoch {Epoch} that other sites have: {Sites}. See `regatta status`")]
    private partial void LogHolding(string sites, long epoch);
}
