using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Options;
using Regatta.Client.Caching;

namespace Regatta.Client.Configuration;

/// <summary>
/// Options for loading .NET configuration from a table. Set them in <see cref="RegattaConfigurationExtensions.AddRegatta"/>.
/// </summary>
public sealed class RegattaConfigurationOptions
{
    /// <summary>The nodes to read from, ideally those of the nearest site. Required.</summary>
    public ClientOptions Client { get; set; } = new();

    public string Table { get; set; } = "default";

    /// <summary>
    /// Only keys with this prefix are read. A setting's name is its key without the prefix, with <c>/</c> treated as <c>:</c>.
    /// </summary>
    public string Prefix { get; set; } = "";

    /// <summary>
    /// The path of a file that caches the latest values, so that the application can start when no site is reachable. Only the file's owner
    /// can read it. If null, the application waits for a site at every start.
    /// </summary>
    public string? SnapshotFile { get; set; }

    /// <summary>How long startup waits for a site if there is no snapshot file.</summary>
    public TimeSpan StartTimeout { get; set; } = TimeSpan.FromSeconds(10);

    /// <summary>
    /// Whether to start without values if there is no snapshot file and no site answers in time. The values are loaded later.
    /// </summary>
    public bool IsOptional { get; set; }

    /// <inheritdoc cref="CacheOptions{T}.Application"/>
    public string? Application { get; set; }

    /// <inheritdoc cref="CacheOptions{T}.StatusChanged"/>
    public Action<CacheStatus>? StatusChanged { get; set; }

    /// <inheritdoc cref="CacheOptions{T}.ApplicationStarted"/>
    internal Task ApplicationStarted { get; set; } = Task.CompletedTask;

    /// <summary>The checks to run on new settings. A check rejects the settings by throwing.</summary>
    internal List<Func<IConfiguration, Task>> Validators { get; } = [];

    /// <summary>
    /// Registers a check that runs before the application sees new settings. Use it for settings that a library reads directly from the
    /// configuration, without an options class.
    /// </summary>
    /// <param name="check">
    /// Receives the configuration as it would be with the new settings, and throws to reject the whole revision. No updates are applied
    /// while it runs.
    /// </param>
    public void ValidateWith(Func<IConfiguration, Task> check)
    {
        ArgumentNullException.ThrowIfNull(check);
        Validators.Add(check);
    }

    /// <summary>
    /// Registers a check that runs before the application sees new settings. The given section must bind to <typeparamref name="TOptions"/>
    /// and satisfy that type's data annotations. Otherwise the whole revision is rejected, and the last good settings stay in use.
    /// </summary>
    /// <param name="section">The section's name, such as <c>Shop:Limits</c>; empty for the root.</param>
    /// <param name="check">An optional extra check. Returns an error message, or null if the options are valid.</param>
    [RequiresUnreferencedCode("Binding and data annotations use reflection.")]
    [RequiresDynamicCode("Binding creates generic collections.")]
    public void Validate<TOptions>(string section, Func<TOptions, string?>? check = null)
        where TOptions : class, new()
    {
        ArgumentNullException.ThrowIfNull(section);
        Validators.Add(configuration =>
        {
            // If the whole section is stored in one key, its value must be a JSON object or array. The configuration binder would silently
            // ignore any other text and use the defaults.
            if (configuration[section] is { } text && SettingsParser.FindJsonError(text) is { } error)
                throw new FormatException($"the value of the configuration section {section} is not valid JSON: {error}");
            TOptions instance = new();
            (section.Length == 0 ? configuration : configuration.GetSection(section)).Bind(instance);
            ValidateOptionsResult result = new DataAnnotationValidateOptions<TOptions>(name: null).Validate(section, instance);
            if ((result.FailureMessage ?? check?.Invoke(instance)) is { } failure)
                throw new OptionsValidationException(section, typeof(TOptions), [failure]);
            return Task.CompletedTask;
        });
    }
}
