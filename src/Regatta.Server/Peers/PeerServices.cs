using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;

namespace Regatta.Server.Peers;

internal static class PeerServices
{
    public static IServiceCollection AddPeers(this IServiceCollection services) => services
        .Add<PeerRpcClient>()
        .Add<NodeAdminClient>()
        .Add<NodeAddresses>()
        .Add<TableHashing>()
        .AddAs<IPeerRequestHandler, NodeInfoPeerHandler>()
        .AddAs<IPeerRequestHandler, TableHashPeerHandler>()
        .AddAs<IPeerRequestHandler, ChosenLeaders>()
        .Add<ReplicaHashComparison>()
        .Add<TableCapacityCheck>()
        .AddSingleton<INodeAdminClient>(static provider => provider.Get<NodeAdminClient>())
        .Add<SharedAddressForwarder>()
        .Add<PeerRequestDispatcher>();
}
