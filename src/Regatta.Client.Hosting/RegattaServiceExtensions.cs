using Medallion.Threading;
using Microsoft.Extensions.DependencyInjection;

namespace Regatta.Client.Hosting;

/// <summary>Registers a Regatta client, its tables and a lock provider for dependency injection.</summary>
public static class RegattaServiceExtensions
{
    /// <summary>
    /// Adds a <see cref="RegattaClient"/>, an <see cref="IKeyValueTable"/> for the first table, one for each table with its name as the
    /// key, and locks of the first table as <see cref="IDistributedLockProvider"/>.
    /// </summary>
    /// <param name="tables">Empty: the table <c>default</c>.</param>
    public static IServiceCollection AddRegatta(this IServiceCollection services, ClientOptions options, params string[] tables)
    {
        ArgumentNullException.ThrowIfNull(services);
        ArgumentNullException.ThrowIfNull(options);
        ArgumentNullException.ThrowIfNull(tables);
        string[] all = tables.Length > 0 ? tables : ["default"];
        services.AddSingleton(_ => new RegattaClient(options));
        services.AddSingleton(provider => provider.GetRequiredService<RegattaClient>().Table(all[0]));
        foreach (string table in all)
            services.AddKeyedSingleton(table, (provider, _) => provider.GetRequiredService<RegattaClient>().Table(table));
        services.AddSingleton<IDistributedLockProvider>(
            provider => new RegattaLockProvider(provider.GetRequiredService<RegattaClient>(), all[0]));
        return services;
    }
}
