using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;
using Regatta.Server.Health;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Operations.Diagnostics;
using Regatta.Server.Operations.Imports;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Operations.Upgrades;
using Regatta.Server.Peers;

namespace Regatta.Server.Operations;

internal static class OperationServices
{
    public static IServiceCollection AddOperations(this IServiceCollection services) => services
        .Add<StorageUpgrade>()
        .AddAs<IReportPart, StorageVersionReports>()
        .Add<AccessAdmin>()
        .Add<TableImports>()
        .Add<ImportSnapshotLoader>()
        .Add<TableReplacements>()
        .Add<TableInstaller>()
        .Add<ForwardedTableChanges>()
        .Add<TableAdmin>()
        .Add<TableMaintenance>()
        .Add<NodeStatusHandler>()
        .AddAs<IPeerRequestHandler, HealthPeerHandler>()
        .Add<RecentMetrics>()
        .Add<ElectionLog>()
        .Add<ClusterEventTimeline>()
        .Add<RepairSources>()
        .Add<TableRepairs>()
        .Add<StoredLeaderAddresses>();
}
