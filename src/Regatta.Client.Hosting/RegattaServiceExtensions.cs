using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.DependencyInjection;
using Regatta.Client.Configuration;

namespace Regatta.Client.Hosting;

/// <summary>
/// Registers Regatta clients for dependency injection. The options are validated when the host starts. Registering a service twice throws
/// <see cref="InvalidOperationException"/>, because one client's calls would otherwise go to the other's deployment.
/// </summary>
public static class RegattaServiceExtensions
{
    /// <summary>
    /// Registers a <see cref="RegattaClient"/>, its tables and an <c>IDistributedLockProvider</c>. Each table is an
    /// <see cref="IKeyValueTable"/> with its name as the service key. The first table is also registered without a key, and has the locks.
    /// </summary>
    /// <param name="tables">The names of the tables. If empty, the table <c>default</c> is used.</param>
    public static RegattaBuilder AddRegatta(this IServiceCollection services, ClientOptions options, params string[] tables)
    {
        ArgumentNullException.ThrowIfNull(options);
        return new RegattaBuilder(services, clientName: null, () => options, tables);
    }

    /// <inheritdoc cref="AddRegatta(IServiceCollection, ClientOptions, string[])"/>
    /// <param name="section">The client's options; see <see cref="RegattaConfigurationExtensions.GetClientOptions"/>.</param>
    public static RegattaBuilder AddRegatta(this IServiceCollection services, IConfiguration section, params string[] tables)
    {
        ArgumentNullException.ThrowIfNull(section);
        return new RegattaBuilder(services, clientName: null, section.GetClientOptions, tables);
    }

    /// <summary>
    /// Registers a named client, for an application that uses several deployments. The name is the service key of the client, its lock
    /// provider, its caches and its first table. Each table also has the key <c>NAME/TABLE</c>.
    /// </summary>
    /// <param name="tables">The names of the tables. If empty, the table <c>default</c> is used.</param>
    public static RegattaBuilder AddKeyedRegatta(
        this IServiceCollection services, string name, ClientOptions options, params string[] tables)
    {
        ArgumentException.ThrowIfNullOrEmpty(name);
        ArgumentNullException.ThrowIfNull(options);
        return new RegattaBuilder(services, name, () => options, tables);
    }

    /// <inheritdoc cref="AddKeyedRegatta(IServiceCollection, string, ClientOptions, string[])"/>
    /// <param name="section">The client's options; see <see cref="RegattaConfigurationExtensions.GetClientOptions"/>.</param>
    public static RegattaBuilder AddKeyedRegatta(
        this IServiceCollection services, string name, IConfiguration section, params string[] tables)
    {
        ArgumentException.ThrowIfNullOrEmpty(name);
        ArgumentNullException.ThrowIfNull(section);
        return new RegattaBuilder(services, name, section.GetClientOptions, tables);
    }
}
