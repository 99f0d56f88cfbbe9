using Medallion.Threading;
using Microsoft.Extensions.DependencyInjection;

namespace Regatta.Client.Hosting;

/// <summary>Registers a Regatta client, its tables and a lock provider for dependency injection.</summary>
public static class RegattaServiceExtensions
{
    /// <summary>
    /// Registers a <see cref="RegattaClient"/>, its tables and an <see cref="IDistributedLockProvider"/>. Each table is a keyed
    /// <see cref="IKeyValueTable"/> service, with the table's name as the service key. The first table is also registered as an unkeyed
    /// service, and the lock provider stores its locks in that table.
    /// </summary>
    /// <param name="tables">The names of the tables. If empty, the table <c>default</c> is used.</param>
    public static IServiceCollection AddRegatta(this IServiceCollection services, ClientOptions options, params string[] tables)
    {
        ArgumentNullException.ThrowIfNull(services);
        ArgumentNullException.ThrowIfNull(options);
        ArgumentNullException.ThrowIfNull(tables);
        string[] tableNames = tables.Length > 0 ? tables : ["default"];
        services.AddSingleton(_ => new RegattaClient(options));
        services.AddSingleton(provider => provider.GetRequiredService<RegattaClient>().Table(tableNames[0]));
        foreach (string table in tableNames)
            services.AddKeyedSingleton(table, (provider, _) => provider.GetRequiredService<RegattaClient>().Table(table));
        services.AddSingleton<IDistributedLockProvider>(
            provider => new RegattaLockProvider(provider.GetRequiredService<RegattaClient>(), tableNames[0]));
        return services;
    }
}
