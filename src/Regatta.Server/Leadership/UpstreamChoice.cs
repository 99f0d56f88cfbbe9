using Regatta.Core;

namespace Regatta.Server.Leadership;

/// <summary>Which site this node pulls from: the leader site, or a relay. A part of <see cref="SiteState"/>.</summary>
internal sealed record UpstreamChoice
{
    /// <summary>The epoch whose leader site this node replicates from, either directly or through a relay.</summary>
    public SiteEpoch Epoch { get; init; }

    /// <summary>Whether an upstream has been chosen. Until then, a node that can use relays pulls no changes.</summary>
    public bool IsChosen { get; init; }

    /// <summary>The relay that this node pulls from. Null if it pulls directly from the leader site, or if its own site leads.</summary>
    public NamedSite? Relay { get; init; }

    /// <summary>
    /// Whether calls to the leader site go through <see cref="Relay"/>, because the leader site cannot be reached directly.
    /// </summary>
    public bool ForwardsViaRelay { get; init; }

    /// <summary>
    /// A message for the operator about a configured upstream that would create a replication cycle. Null if none is known.
    /// </summary>
    public string? CycleWarning { get; init; }
}

internal sealed record NamedSite(Guid Id, string Name);
