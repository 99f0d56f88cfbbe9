using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Replication.Staleness;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Hosting;
using static Regatta.Protocol.V1Ext.HealthFinding.Types;

namespace Regatta.Server.Promotions;

/// <summary>Lists what this node knows to be wrong with epochs, witnesses and recoveries. Thread-safe.</summary>
internal sealed class LeadershipFindings(
    WriteGate gate, StartupCheck startup, EpochGossip gossip, EpochConflictTracker conflicts, WitnessLeaseRenewer renewal,
    WitnessReconfiguration witnesses, TableCatalogue catalogue, IGroupHost groups, NodeDirectory directory, NodeStallDetector stalls)
    : INodeFindingSource
{
    private const string LostDisksMessage =
        "a site with other data (another history id) is trying to follow this one. If this site has lost its disks, "
            + "stop it and promote another site. Otherwise rebuild that site, or correct its replication.leader-address";

    public IEnumerable<HealthFinding> GetFindings()
    {
        bool lacksMajority = 2 * groups.PeerRpc.UnreachableNodeDescriptions.Length >= groups.PeerRpc.Nodes.Length;
        bool mayBeLocalFault = stalls.HasHealthierPeer || lacksMajority;
        List<HealthFinding> findings =
        [
            .. HealthFindings.Of(Kind.Access, gossip.GetWarnings()),
            .. HealthFindings.Of(Kind.Witnesses, renewal.GetWarnings(mayBeLocalFault)),
            .. HealthFindings.Of(Kind.Unchecked, startup.UnheardSiteWarnings()),
            .. startup.OldDiskFindings(),
            .. RivalPromotions(),
            .. DiscardedWrites(),
        ];
        // A node that is cut off from its peers can hear of a new handover before its catalogue has it.
        if (!mayBeLocalFault)
            findings.AddRange(startup.ForgottenHandoverFindings());
        // With this finding in the site's report, any node begins a new epoch on request.
        if (gate.HasPassedStartup && conflicts.Message is { } conflict)
            findings.Add(HealthFindings.Of(Kind.Diverged, conflict));
        if (conflicts.UnknownHistory is { } claim)
            findings.Add(new HealthFinding { Kind = Kind.UnknownHistory, Message = claim.Message, Epoch = claim.LocalEpoch.Number });
        if (gossip.MayHaveLostDisks)
            findings.Add(HealthFindings.Of(Kind.Other, LostDisksMessage));
        if (witnesses.PendingReason is { } waiting)
            findings.Add(HealthFindings.Of(Kind.Witnesses, $"a change of witnesses waits for {waiting}"));
        return findings;
    }

    /// <summary>Reported for as long as the writes that were discarded because of the rival are kept.</summary>
    private IEnumerable<HealthFinding> RivalPromotions()
    {
        long discardedIn = groups.ReplacedCopies.Where(static replaced => replaced.History.HasLostRevisions)
            .Select(static replaced => replaced.History.Epoch).DefaultIfEmpty().Max();
        if (discardedIn <= 0)
            yield break;

        if (catalogue.Recovery.FindRival(directory.Identity.SiteId, directory.PromotedEpoch ?? 0) is not { } rival)
            yield break;
        if (rival.Epoch > discardedIn)
            yield break;

        yield return HealthFindings.Of(
            Kind.SurplusWrites,
            $"this site and site {catalogue.GetSiteName(rival.Site)} were promoted without knowing of each other. The other site won "
                + "by its clock, so this site's discarded writes may be the newer ones");
    }

    private IEnumerable<HealthFinding> DiscardedWrites()
    {
        foreach (var copy in groups.ReplacedCopies.Where(static copy => copy.History.HasLostRevisions))
        {
            string revisions = $"table '{copy.History.Table}': revisions {copy.History.FirstRevision} to {copy.History.LastRevision}";
            string detail = $"kept in {copy.QuarantineDirectory}";
            yield return copy.History.Epoch > 0
                ? HealthFindings.Of(Kind.SurplusWrites, $"{revisions} were discarded when another site was promoted", detail)
                : HealthFindings.Of(Kind.LostWrites, $"{revisions} were lost when older data directories were restored", detail);
        }
    }
}
