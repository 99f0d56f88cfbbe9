using Regatta.Core;

namespace Regatta.Server.Leadership;

internal closed record RecoveryEvent
{
    /// <summary>Repeated until the node may accept writes, or knows that its site follows another.</summary>
    public sealed record StartupChecked(StartupFacts Facts) : RecoveryEvent;

    /// <summary>A node has looked whether its site has started from copies that lack a handover to or from it.</summary>
    /// <param name="IsReplayed">Whether the handover might be older than that start, so that the site has done its part before.</param>
    public sealed record HandoverChecked(SiteEpoch Epoch, bool IsReplayed) : RecoveryEvent;

    /// <summary>Trusted sites have revisions of the leader site's epoch that it lacks. This event can come at any time.</summary>
    /// <param name="Epoch">The number of that epoch.</param>
    public sealed record NewerDataFound(long Epoch, IReadOnlyList<string> Sites) : RecoveryEvent;

    public sealed record Requested(RecoveryCause Cause) : RecoveryEvent;

    /// <param name="NeedsVotes">Whether there are witnesses, and the operator has not dismissed them. A catch-up can change this.</param>
    public sealed record PhaseCompleted(bool NeedsVotes) : RecoveryEvent;

    public sealed record PhaseFailed(string Error) : RecoveryEvent;
}

/// <summary>What a node has learned since its start. Only sites with the right to be promoted count, so no other can hold writes.</summary>
internal sealed record StartupFacts(SiteState Site)
{
    /// <summary>Whether this node or a starting peer runs on a copied data directory.</summary>
    public bool IsCopy { get; init; }

    /// <summary>Whether another site has recently reported that it leads.</summary>
    public bool HasLiveLeaderSite { get; init; }

    /// <summary>Whether this site has begun the latest epoch, but its catalogue or a table here has not entered it.</summary>
    public bool IsEnteringOwnEpoch { get; init; }

    public WriteBlockReason.RefusedBySite? Refusal { get; init; }

    /// <summary>The sites that have writes of this site's epoch that are missing here.</summary>
    public IReadOnlyList<string> SitesAhead { get; init; } = [];

    public IReadOnlyList<string> SilentSites { get; init; } = [];

    /// <summary>Whether <c>replication.start-wait</c> has passed.</summary>
    public bool HasTimedOut { get; init; }

    /// <summary>Whether too few of the site's nodes have answered to rule out that the site holds writes.</summary>
    public bool AwaitsPeers { get; init; }

    public bool PeerAcceptsWrites { get; init; }

    public bool PeerKnowsNewerData { get; init; }
}
