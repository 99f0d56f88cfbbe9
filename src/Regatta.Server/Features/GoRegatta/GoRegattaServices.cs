using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Peers;
using Regatta.Server.Promotions;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Routing;

namespace Regatta.Server.Features.GoRegatta;

internal static class GoRegattaServices
{
    /// <summary>Lets this site follow a leader site that runs Go Regatta, and take over from it.</summary>
    public static IServiceCollection AddGoRegatta(this IServiceCollection services) => services
        .Add<GoLeaderSiteClient>()
        .Add<GoTableListSync>()
        .Add<GoTableComparison>()
        .Add<GoTableLimitsCheck>()
        .AddAs<IUpstreamSource, GoUpstreamSource>()
        .AddAs<IWriteForwarder, GoWriteForwarder>()
        .AddAs<IUpstreamReadBarrier, GoRegattaReadBarrier>()
        .AddAs<ITakeover, GoRegattaTakeover>()
        .AddAs<IPeerRequestHandler, GoWriteHoldPeerHandler>()
        .AddLoop<GoTableListSync>(static tableList => tableList.RunAsync);
}
