using Microsoft.Extensions.Configuration;

namespace Regatta.Client.Configuration;

/// <summary>Adds a Regatta table as a source of .NET configuration, and reports how fresh its values are.</summary>
public static class RegattaConfigurationExtensions
{
    /// <summary>
    /// Adds a table's values to the configuration, and reloads them whenever they change. If a cache file from an earlier run exists, the
    /// application starts with the cached values while the table is read in the background.
    /// </summary>
    /// <exception cref="InvalidOperationException">
    /// There is no cache file and no site answers in time. This is thrown when the configuration is built.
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
    public static IReadOnlyList<RegattaConfigurationStatus> GetRegattaStatus(this IConfigurationRoot configuration)
    {
        ArgumentNullException.ThrowIfNull(configuration);
        return [.. configuration.Providers.OfType<RegattaConfigurationProvider>().Select(static provider => provider.Status)];
    }

    private sealed class RegattaConfigurationSource(RegattaConfigurationOptions options) : IConfigurationSource
    {
        public IConfigurationProvider Build(IConfigurationBuilder builder) =>
            new RegattaConfigurationProvider(options, builder as IConfigurationRoot);
    }
}

/// <summary>The status of the configuration loaded from one table: how fresh it is, and whether there is an error.</summary>
/// <param name="Revision">The table revision that the values reflect; 0 if no values have been loaded yet.</param>
/// <param name="CurrentAt">
/// The time at which the values were last known to be up to date, or null if unknown. They include all writes that any site acknowledged
/// before then. The time advances every ten seconds while the node is reachable and its site is up to date.
/// </param>
/// <param name="Problem">
/// An error message if the table cannot be read, the cache file cannot be written, or newer settings were rejected; otherwise null.
/// </param>
public sealed record RegattaConfigurationStatus(string Table, long Revision, DateTimeOffset? CurrentAt, string? Problem);
