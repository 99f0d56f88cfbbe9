using Microsoft.Extensions.Configuration;

namespace Regatta.Client.Configuration;

/// <summary>Adds a Regatta table as a source of .NET configuration, and reports how fresh its values are.</summary>
public static class RegattaConfigurationExtensions
{
    /// <summary>
    /// Adds a table's values to the configuration, and reloads it whenever they change. If a cache file from an earlier run exists, its
    /// values are used at once, and the table is read in the background.
    /// </summary>
    /// <exception cref="InvalidOperationException">
    /// When the configuration is built, there is no cache file and no site answers in time.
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

/// <summary>How fresh the configuration values loaded from one table are, and the current error, if any.</summary>
/// <param name="Revision">The table revision that the values reflect; 0 if no values have been loaded yet.</param>
/// <param name="CurrentAt">
/// The values include all writes that any site acknowledged before this time; null if unknown. The time advances every ten seconds while
/// the node is reachable and its site is up to date.
/// </param>
/// <param name="Problem">
/// Why the table cannot be read, the local cache file cannot be written, or newer settings were rejected; null if there is no error.
/// </param>
public sealed record RegattaConfigurationStatus(string Table, long Revision, DateTimeOffset? CurrentAt, string? Problem);
