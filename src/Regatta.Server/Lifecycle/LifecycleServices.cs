using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;
using Regatta.Server.Peers;

namespace Regatta.Server.Lifecycle;

internal static class LifecycleServices
{
    public static IServiceCollection AddLifecycle(this IServiceCollection services) => services
        .Add<TableReconciler>()
        .Add<ReconciledTables>()
        .Add<StartupLeadershipTransfer>()
        .AddDefault<IRestoreGuard, NoRestoreGuard>()
        .Add<PrefilledTableCreator>()
        .Add<TableFreezer>()
        .Add<FreezeExpiry>()
        .Add<HeldLockSurvey>()
        .Add<LockReservationExpiry>()
        .AddAs<IPeerRequestHandler, TableDeletionFence>();
}
