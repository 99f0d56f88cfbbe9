using System.Diagnostics.CodeAnalysis;
using Microsoft.Extensions.Configuration;
using Microsoft.Extensions.Options;

namespace Regatta.Client.Configuration;

/// <summary>
/// Options for loading .NET configuration from a table. Set them in <see cref="RegattaConfigurationExtensions.AddRegatta"/>.
/// </summary>
public sealed class RegattaConfigurationOptions
{
    /// <summary>The nodes to read from, ideally those of the nearest site.</summary>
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
    public string? CopyFile { get; set; }

    /// <summary>How long startup waits for a site if there is no cache file.</summary>
    public TimeSpan StartTimeout { get; set; } = TimeSpan.FromSeconds(10);

    /// <summary>
    /// Whether to start without values if there is no cache file and no site answers in time. The values are loaded later.
    /// </summary>
    public bool IsOptional { get; set; }

    /// <summary>The name under which this instance accepts or rejects staged releases. The default is <c>PROGRAM@HOST</c>.</summary>
    public string Application { get; set; } = $"{AppDomain.CurrentDomain.FriendlyName}@{Environment.MachineName}";

    /// <summary>Called on a background thread when a problem appears, changes or goes away. Its exceptions are ignored.</summary>
    public Action<RegattaConfigurationStatus>? ProblemChanged { get; set; }

    /// <summary>The checks to run on new settings. A check rejects the settings by throwing.</summary>
    internal List<Func<IConfiguration, Task>> Validators { get; } = [];

    /// <summary>
    /// Checks new settings before the application sees them, for libraries that read the configuration without an options class.
    /// </summary>
    /// <param name="check">
    /// Gets the configuration with the new settings, and throws to reject the whole revision. Updates wait until it completes.
    /// </param>
    public void ValidateWith(Func<IConfiguration, Task> check)
    {
        ArgumentNullException.ThrowIfNull(check);
        Validators.Add(check);
    }

    /// <summary>
    /// Checks new settings before the application sees them: the section must bind to <typeparamref name="TOptions"/> and satisfy its data
    /// annotations. Otherwise the whole revision is rejected, and the last good settings stay in use.
    /// </summary>
    /// <param name="section">The section's name, such as <c>Shop:Limits</c>; empty for the root.</param>
    /// <param name="check">An additional rule. Returns why the options are invalid, or null if they are valid.</param>
    [RequiresUnreferencedCode("Binding and data annotations use reflection.")]
    [RequiresDynamicCode("Binding creates generic collections.")]
    public void Validate<TOptions>(string section, Func<TOptions, string?>? check = null)
        where TOptions : class, new()
    {
        ArgumentNullException.ThrowIfNull(section);
        Validators.Add(configuration =>
        {
            // Fail if the section's value is not JSON. The binder would ignore it and silently use the defaults.
            if (configuration[section] is { } text && Settings.Parse(text, out string error) is null)
                throw new FormatException($"{section} is not valid JSON: {error}");
            TOptions bound = new();
            (section.Length == 0 ? configuration : configuration.GetSection(section)).Bind(bound);
            ValidateOptionsResult result = new DataAnnotationValidateOptions<TOptions>(name: null).Validate(section, bound);
            if ((result.FailureMessage ?? check?.Invoke(bound)) is { } failure)
                throw new OptionsValidationException(section, typeof(TOptions), [failure]);
            return Task.CompletedTask;
        });
    }
}
