using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Health;
using Regatta.Server.Leadership;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Promotions;

/// <summary>
/// What a starting node has read in the health of the site's other nodes. A fact stays true if the peer then falls silent, so that the
/// first node to time out cannot end another's hold.
/// </summary>
internal sealed record PeerStartupFacts(bool AnyNodeAcceptsWrites = false, bool IsDirectoryCopy = false, bool KnowsNewerData = false)
{
    // Part of the protocol between nodes, and frozen: 1.0.0-rc.3 sends and recognizes this fact only as this message.
    private const string CopyMessage = "its data directory is a copy, and may lack writes";

    /// <summary>Returns the findings of a starting node that <see cref="Merge"/> reads at its peers.</summary>
    /// <param name="epoch">The number of the epoch in which the sites are ahead.</param>
    public static IEnumerable<HealthFinding> FindingsOf(bool isCopy, IReadOnlyList<string> sitesAhead, long epoch)
    {
        if (sitesAhead.Count > 0)
        {
            string message = new WriteBlockReason.NewerDataElsewhere(sitesAhead).Describe();
            yield return new HealthFinding { Kind = Kind.Diverged, Message = message, Epoch = epoch };
        }

        if (isCopy)
            yield return HealthFindings.Of(Kind.Other, CopyMessage);
    }

    /// <summary>Whether a leader site's finding says that it holds writes, because other sites are ahead.</summary>
    public static bool IsHold(HealthFinding finding) => finding is { Kind: Kind.Diverged, HasEpoch: true };

    public static PeerStartupFacts Merge(PeerStartupFacts facts, NodeHealth peer)
    {
        if (peer.AcceptsWrites)
            return facts with { AnyNodeAcceptsWrites = true };
        return facts with
        {
            IsDirectoryCopy = facts.IsDirectoryCopy || peer.Findings.Any(static finding => finding.Message == CopyMessage),
            KnowsNewerData = facts.KnowsNewerData || peer.Findings.Any(static finding => finding.Kind == Kind.Diverged),
        };
    }
}
