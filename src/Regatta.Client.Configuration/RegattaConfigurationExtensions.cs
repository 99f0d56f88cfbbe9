using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Options;
using Regatta.Client.Caching;

namespace Regatta.Client.Configuration;

/// <summary>Adds a Regatta table as a source of .NET configuration, and reports how fresh its values are.</summary>
public static class RegattaConfigurationExtensions
{
    /// <summary>
    /// Adds a table's values to the configuration, and reloads them whenever they change. If no site answers, the application starts with
    /// the values in the snapshot file of an earlier run.
    /// </summary>
    /// <exception cref="InvalidOperationException">
    /// There is no snapshot file, and no valid settings arrive in time. This is thrown when the configuration is built.
    /// </exception>
    public static IConfigurationBuilder AddRegatta(this IConfigurationBuilder builder, Action<RegattaConfigurationOptions> configure)
    {
        ArgumentNullException.ThrowIfNull(builder);
        ArgumentNullException.ThrowIfNull(configure);
        RegattaConfigurationOptions options = new();
        configure(options);
        return builder.Add(new RegattaConfigurationSource(options));
    }

    /// <summary>
    /// Returns the status of each Regatta table in the configuration, including how fresh its values are. Tables are listed in the order in
    /// which they were added.
    /// </summary>
    public static IReadOnlyList<CacheStatus> GetRegattaStatus(this IConfigurationRoot configuration)
    {
        ArgumentNullException.ThrowIfNull(configuration);
        return [.. configuration.Providers.OfType<RegattaConfigurationProvider>().Select(static provider => provider.Status)];
    }

    /// <summary>Reads the options of a client from a section of the configuration, and validates them.</summary>
    /// <param name="section">
    /// Either a comma-separated list of endpoints, such as a connection string, or a section with <c>Endpoints</c> and other options. See
    /// docs/how-to/dotnet.md.
    /// </param>
    /// <exception cref="OptionsValidationException">An option is missing, unknown or invalid. The message quotes no secret.</exception>
    public static ClientOptions GetClientOptions(this IConfiguration section)
    {
        ArgumentNullException.ThrowIfNull(section);
        return ClientOptionsBinder.Bind(section);
    }

    private sealed class RegattaConfigurationSource(RegattaConfigurationOptions options) : IConfigurationSource
    {
        public IConfigurationProvider Build(IConfigurationBuilder builder) =>
            new RegattaConfigurationProvider(options, builder as IConfigurationRoot);
    }
}
