using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;
using Regatta.Server.Health;
using Regatta.Server.Kv;

namespace Regatta.Server.Features.Quotas;

internal static class QuotaServices
{
    /// <summary>Limits the size of tables and the write rate of clients.</summary>
    public static IServiceCollection AddQuotas(this IServiceCollection services) => services
        .Add<QuotaCache>()
        .Add<QuotaAdmin>()
        .Add<TableSizeMonitor>()
        .Add<WriteRateLimiter>()
        .AddAs<IWriteLimiter, QuotaCheck>()
        .AddAs<ISiteFindingSource, QuotaFindings>()
        .AddLoop<TableSizeMonitor>(static sizes => sizes.RunAsync);
}
