using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;

namespace Regatta.Server.Catalogue;

internal static class CatalogueServices
{
    public static IServiceCollection AddCatalogue(this IServiceCollection services) => services
        .Add<LeaderChangeNotifier>()
        .Add<TableFreezes>()
        .Add<LockReservations>()
        .AddSingleton(static provider => new ServedTables
        {
            CatalogueInitialSync = provider.Get<InitialSyncStore>().Get(CatalogueKeys.CatalogueGroupId),
            HadCatalogueBeforeResync = provider.Get<InitialSyncStore>().HadCatalogueBeforeResync,
        })
        .AddDefault<IReadSources, DirectReadSources>();
}
