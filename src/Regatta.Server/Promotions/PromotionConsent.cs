using Regatta.Protocol.Replication;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Leadership;
using Regatta.Server.Leadership.Witnesses;

namespace Regatta.Server.Promotions;

/// <summary>
/// Checks that the operator has consented to each risk of a forced promotion: a second leader site, lost writes and lost tables. One
/// refusal names all that is missing. Thread-safe.
/// </summary>
internal sealed class PromotionConsent(SiteLeadership leadership, WriteGate gate, PromotionCampaign campaign)
{
    /// <summary>Whether the latest epoch is this site's own, and no site hints at a later one.</summary>
    private bool HasNoPredecessor
    {
        get
        {
            SiteState site = leadership.Current;
            bool isLatest = site.ClaimsLeadership || site.LatestEpoch.Site == site.SiteId;
            return isLatest && gate.StartupBlock is not WriteBlockReason.RefusedBySite;
        }
    }

    /// <inheritdoc cref="FindRefusal"/>
    /// <exception cref="ServerException">Something needs the operator's consent.</exception>
    public void ThrowUnlessGiven(PromotionPlan plan, PromoteRequest request, WitnessSet? voters)
    {
        if (FindRefusal(plan, request, voters) is { } refusal)
            throw refusal.ToException();
    }

    /// <summary>Returns why the request is refused, and the command that is not. Null if the request covers the plan.</summary>
    /// <param name="voters">The newest set that the witnesses know, or null if they were not asked.</param>
    public ServerError? FindRefusal(PromotionPlan plan, PromoteRequest request, WitnessSet? voters)
    {
        PromoteRequest next = new(request);
        List<string> reasons = [];
        if (MayMakeSecondLeaderSite(plan, request, voters))
        {
            next.OldLeaderStopped = true;
            reasons.Add("there are no witnesses, so two sites could accept writes. Stop any other leader site, and keep it stopped until "
                + "it can reach this site. If it still works, a promotion without --force loses nothing");
        }

        if (FindUnacceptedLosses(plan, request) is [var first, .. var others])
        {
            next.AcceptLoss = true;
            string rest = others.Length > 0 ? $", and of {NameList.FormatBriefly([.. others.Select(static site => site.Name)])}" : "";
            reasons.Add($"it would discard the writes of site {first.Name} ({first.Problem}){rest}. Bring back what you can first");
        }

        PlannedTable[] lostTables =
            [.. plan.Tables.Where(table => table.Missing.Length > 0 && !table.IsRebuilt && !request.GiveUpTables.Contains(table.Name))];
        if (lostTables.Length > 0)
        {
            next.GiveUpTables.Clear();
            next.GiveUpTables.AddRange(
                lostTables.Select(static table => table.Name).Union(request.GiveUpTables).Order(StringComparer.Ordinal));
            reasons.Add($"it would lose table '{lostTables[0].Name}': {lostTables[0].Missing}. Start or promote a site that has the data");
        }

        if (reasons.Count == 0)
            return null;
        return PromotionCommand.Refuse($"the promotion is refused, because {string.Join(". Also, ", reasons)}. To go on", next);
    }

    private static AskedSite[] FindUnacceptedLosses(PromotionPlan plan, PromoteRequest request)
    {
        IEnumerable<AskedSite> losses = plan.Sites.Where(static site => site.IsLoss);
        if (!request.AcceptLoss)
            return [.. losses];
        if (request.PlannedSites.Count == 0)
            return [];
        HashSet<string> approved = [.. request.PlannedSites.Where(static site => site.IsLoss).Select(static site => site.Name)];
        return [.. losses.Where(site => !approved.Contains(site.Name))];
    }

    private bool MayMakeSecondLeaderSite(PromotionPlan plan, PromoteRequest request, WitnessSet? voters)
    {
        // A silent standby might have been promoted, even if this site takes itself for the leader site.
        bool hasSilentStandby = plan.Sites.Any(static site => site is { IsLoss: true, LacksAddress: false });
        bool replacesOtherSite = request.Force && !HasNoPredecessor;
        if (request.OldLeaderStopped || !(replacesOtherSite || hasSilentStandby))
            return false;
        if (voters is null)
            return !campaign.HasWitnesses;
        // While witnesses are being turned on or off, some nodes of the leader site might need no lease.
        bool isFirstSetup = voters is { IsChanging: true, Former: [] };
        return isFirstSetup || voters.Sites.Count == 0;
    }
}
