using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;
using Regatta.Server.Health;

namespace Regatta.Server.Features.Purges;

internal static class PurgeServices
{
    /// <summary>Erases purged history and the last traces of deleted tables from this node's disk, and reports what remains.</summary>
    public static IServiceCollection AddPurges(this IServiceCollection services) => services
        .Add<HistoryPurgeAdmin>()
        .Add<TablePurger>()
        .Add<PurgeRemnantFinder>()
        .AddAs<IReportPart, PurgeReportPart>()
        .AddLoop<TablePurger>(static purger => purger.RunAsync)
        .AddLoop<PurgeRemnantFinder>(static remnants => remnants.RunBackupListingLoopAsync);
}
