using Microsoft.Extensions.DependencyInjection;
using Regatta.Server.Composition;

namespace Regatta.Server.Health;

/// <summary>Gives a component that is already registered a role in the health checks.</summary>
internal static class HealthRoles
{
    public static IServiceCollection AddNodeFindings<T>(this IServiceCollection services)
        where T : INodeFindingSource => services.AddSingleton<INodeFindingSource>(static provider => provider.Get<T>());

    public static IServiceCollection AddSiteFindings<T>(this IServiceCollection services)
        where T : ISiteFindingSource => services.AddSingleton<ISiteFindingSource>(static provider => provider.Get<T>());

    public static IServiceCollection AddReportPart<T>(this IServiceCollection services)
        where T : IReportPart => services.AddSingleton<IReportPart>(static provider => provider.Get<T>());
}
