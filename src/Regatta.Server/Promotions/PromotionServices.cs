using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;
using Regatta.Server.Health;
using Regatta.Server.Health.Checks;
using Regatta.Server.Peers;
using Regatta.Server.Promotions.Gossip;

namespace Regatta.Server.Promotions;

internal static class PromotionServices
{
    public static IServiceCollection AddPromotions(this IServiceCollection services) => services
        .Add<GossipScheduler>()
        .Add<GossipRequestHandler>()
        .Add<SiteReachabilityProbe>()
        .Add<StandbyReachabilityMonitor>()
        .Add<SuccessorReachabilityCheck>()
        .Add<InterruptedRestoreResolver>()
        .Add<SitePromoter>()
        .Add<PromotionChecks>()
        .Add<HandoverRequester>()
        .Add<HandoverHandler>()
        .Add<PromotionRequestHandler>()
        .Add<CatalogueEpochWriter>()
        .Add<RecoveryDriver>()
        .Add<StartupCheck>()
        .Add<StartupSiteSurvey>()
        .Add<ObjectionFile>()
        .Add<InventoryComparison>()
        .Add<CallerConsents>()
        .AddAs<IPeerRequestHandler, NewerDataHold>()
        .AddAs<IPeerRequestHandler, CallingNodes>()
        .Add<NewerDataRequestHandler>()
        .Add<NewerDataReporter>()
        .Add<NewerDataFetcher>()
        .Add<CopyIdSurvey>()
        .Add<TableRevisionInventory>()
        .Add<InventoryRequestHandler>()
        .Add<TableCatchUp>()
        .Add<PromotionCatchUp>()
        .Add<PromotionConsent>()
        .Add<SiteStandings>()
        .Add<AddresslessSites>()
        .Add<InventoryPusher>()
        .Add<PushedInventories>()
        .AddAs<IPeerRequestHandler, InventoryPushHandler>()
        .AddAs<IReportPart, WitnessReminder>()
        .AddAs<IPeerRequestHandler, PromotionPeerHandler>()
        .AddDefault<ITakeover, NoTakeover>()
        .Add<LeadershipFindings>()
        .AddSingleton(static provider => provider.Create<SiteHealthReporter>(
            new Action(provider.Get<GossipScheduler>().RequestUrgentRound)));
}
