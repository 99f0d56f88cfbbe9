using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Catalogue;
using Regatta.Server.Composition;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Storage.DataDirectory;

namespace Regatta.Server.Leadership.Composition;

internal static class LeadershipServices
{
    public static IServiceCollection AddLeadership(this IServiceCollection services) => services
        .Add<EpochAnnouncementStore>()
        .Add<WitnessLease>()
        .Add<WriteGate>()
        .AddSingleton(static provider =>
        {
            NodeIdentity identity = provider.Get<NodeDirectory>().Identity;
            return provider.Create<SiteLeadership>(new SiteState(identity.SiteId, identity.LeadsFirstEpoch, identity.PredecessorEpoch));
        })
        .Add<SiteNodeRegistry>()
        .Add<EpochGossip>()
        .Add<TableMarkerProposer>()
        .Add<HistoryBreakProposer>()
        .Add<HistoryBreakRequestHandler>()
        .Add<RoundTripTracker>()
        .Add<SitePlacements>()
        .Add<WitnessNodeVoter>()
        .Add<WitnessPollFactory>()
        .Add<WitnessLeaseRenewer>()
        .Add<PromotionCampaign>()
        .Add<WitnessReconfiguration>()
        .Add<WitnessAdmin>()
        .Add<EpochConflictTracker>()
        .Add<LeaseHandover>()
        .AddSingleton(static provider => provider.Create<LocalRaftTerms>(provider.Get<SiteLeadership>().SiteId));
}
