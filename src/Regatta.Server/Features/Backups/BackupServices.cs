using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;
using Regatta.Server.Health;
using Regatta.Server.Operations.Repairs;
using Regatta.Server.Options;

namespace Regatta.Server.Features.Backups;

internal static class BackupServices
{
    /// <summary>Serves and restores backups. If a storage is configured, the node also makes them on a schedule.</summary>
    public static IServiceCollection AddBackups(this IServiceCollection services, BackupOptions options)
    {
        services
            .Add<LiveBackupSource>()
            .Add<BackupStreamer>()
            .Add<TableRestores>()
            .AddAs<INodeFindingSource, BackupHealth>()
            .AddAs<ISiteFindingSource, BackupHealth>()
            .AddAs<IReportPart, BackupHealth>();
        if (options.Storage.Length == 0)
            return services;
        return services
            .AddAs<ITableCopySource, BackupScheduler>()
            .AddLoop<BackupScheduler>(static backups => backups.RunAsync);
    }
}
