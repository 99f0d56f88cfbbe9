using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Server.Composition;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Promotions;
using Regatta.Storage.DataDirectory;
using Regatta.Testing.Simulation.Groups;

namespace Regatta.Testing.Simulation;

/// <summary>A node's <c>RecoveryState</c>, in the words of tla/SiteRecovery.</summary>
public sealed record RecoveryStatus(string StartupBlock, string Phase, string Cause);

/// <summary>A node that a starting node asks.</summary>
/// <param name="Response">Silent, Refusal, Ahead or Consent.</param>
public sealed record SurveyedNode(Guid Site, string Address, string Response);

/// <summary>What a startup check has relied on.</summary>
/// <param name="HasPeerFacts">Another node of the site accepts writes, has found newer data, or has yet to answer.</param>
public sealed record StartupInputs(
    bool IsCopy, bool HasTimedOut, bool HasLiveLeaderSite, bool IsEnteringOwnEpoch, bool HasPeerFacts, IReadOnlyList<SurveyedNode> Nodes)
{
    /// <summary>A site that has not answered the survey is ahead, or a site without an address has yet to call.</summary>
    public bool HasCallerFacts { get; init; }
}

/// <summary>Reads the recovery state of one process, with getters that change nothing.</summary>
public sealed class RecoveryProbe
{
    private readonly WriteGate _gate;
    private readonly SiteLeadership _leadership;
    private readonly StartupCheck _check;
    private readonly StartupSiteSurvey _survey;
    private readonly PromotionCampaign _campaign;
    private readonly NodeDirectory _directory;
    private readonly CancellationToken _died;
    private RecoveryState? _seenRecovery;
    private SiteState? _seenSite;
    private StartupFacts? _seenFacts;
    private Task? _seenPolling;
    private SiteNodeRecord[]? _trustedNodes;

    internal RecoveryProbe(Node node, IServiceProvider parts, CancellationToken died)
    {
        (Node, Disks, _died) = (node, node.Site.Cluster, died);
        (_gate, _leadership, _check) = (parts.Get<WriteGate>(), parts.Get<SiteLeadership>(), parts.Get<StartupCheck>());
        (_survey, _campaign, _directory) = (parts.Get<StartupSiteSurvey>(), parts.Get<PromotionCampaign>(), parts.Get<NodeDirectory>());
    }

    public Node Node { get; }

    /// <summary>Another object after the site's disks were emptied, restored or recovered.</summary>
    public object Disks { get; }

    public bool HasDied => _died.IsCancellationRequested;

    public RecoveryStatus Status =>
        new(_gate.Recovery.StartupBlock?.GetType().Name ?? "None", $"{_gate.Recovery.Phase}", $"{_gate.Recovery.Cause}");

    /// <summary>It can lag behind the epoch of the catalogue.</summary>
    public SiteEpoch LatestEpoch => _leadership.LastKnown.LatestEpoch;

    /// <summary>Null unless the site was rebuilt from a disk of the leader site.</summary>
    public SiteEpoch? RecoveredFrom => _leadership.LastKnown.RecoveredFromEpoch;

    public bool IsCopy => _directory.MayLackWrites;

    public bool HasWitnesses => _campaign.HasWitnesses;

    public static long GroupIdOf(long incarnation) => CatalogueKeys.ToGroupId(incarnation);

    /// <summary>The break that an entry of the catalogue requires of a table; null: the entry has no recovery record.</summary>
    public static long? FindNewBreakFloor(AppliedEntry entry, Incarnation table)
    {
        var read = ((ITableReader)entry.Store).Get(CatalogueKeys.RecoveryKey.Span, withValue: true);
        if (!read.Found || read.Header.ModRevision <= entry.Before.Revision)
            return null;
        BreakFloors? floors = CatalogueRecordCodec.Decode<RecoveryRecord>(read.Value.Span).Floors;
        return floors?.Tables.GetValueOrDefault(table.Number, floors.Default) ?? 0;
    }

    /// <summary>Whether the state machine of the recovery or of the site has taken a step since the last call.</summary>
    public bool TakeStep()
    {
        bool isSame = ReferenceEquals(_seenRecovery, _gate.Recovery) && ReferenceEquals(_seenSite, _leadership.LastKnown);
        (_seenRecovery, _seenSite) = (_gate.Recovery, _leadership.LastKnown);
        return !isSame;
    }

    /// <summary>Null if there was no startup check since the last call.</summary>
    public StartupInputs? TakeStartupCheck()
    {
        StartupFacts? facts = _check.Facts;
        if (ReferenceEquals(facts, _seenFacts))
            return null;
        _seenFacts = facts;
        bool hasPeerFacts = facts!.PeerAcceptsWrites || facts.PeerKnowsNewerData || facts.AwaitsPeers;
        SurveyedNode[] nodes = facts.Site.ClaimsLeadership ? [.. GetTrustedNodes().Select(ResponseOf)] : [];
        SiteNodeRecord[] asked = facts.Site.ClaimsLeadership ? GetTrustedNodes() : [];
        IEnumerable<string> ahead = asked.Where(node => ResponseOf(node).Response == "Ahead").Select(static node => node.Name);
        bool awaitsCaller = facts.SilentSites.Except(asked.Select(static node => node.Name)).Any();
        return new StartupInputs(facts.IsCopy, facts.HasTimedOut, facts.HasLiveLeaderSite, facts.IsEnteringOwnEpoch, hasPeerFacts, nodes)
        {
            HasCallerFacts = awaitsCaller || facts.SitesAhead.Except(ahead).Any(),
        };
    }

    // Reading the access rules fills a cache, which logs. So read them only when the survey has just done so.
    private SiteNodeRecord[] GetTrustedNodes()
    {
        Task? polling = _survey.RunningTimeout;
        bool hasStarted = polling is not null && !ReferenceEquals(polling, _seenPolling);
        if (_trustedNodes is null || hasStarted)
            (_seenPolling, _trustedNodes) = (polling, [.. _survey.PromotableNodes]);
        return _trustedNodes;
    }

    private SurveyedNode ResponseOf(SiteNodeRecord node)
    {
        string name = _survey.Responses.GetValueOrDefault(node) switch
        {
            null => "Silent",
            { Refusal: not null } => "Refusal",
            { IsAhead: true } => "Ahead",
            _ => "Consent",
        };
        return new SurveyedNode(node.Site, node.Address, name);
    }
}
