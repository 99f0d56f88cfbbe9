namespace Regatta.Client.Configuration;

/// <summary>
/// Options for loading .NET configuration from a table. Set them in <see cref="RegattaConfigurationExtensions.AddRegatta"/>.
/// </summary>
public sealed class RegattaConfigurationOptions
{
    /// <summary>The nodes, best of the nearest site.</summary>
    public ClientOptions Client { get; set; } = new();

    public string Table { get; set; } = "default";

    /// <summary>Only keys with this prefix are read, and named without it. In names, <c>/</c> separates sections like <c>:</c>.</summary>
    public string Prefix { get; set; } = "";

    /// <summary>
    /// Keeps the last values, so that the application starts when no site can be reached. Only its owner can read it. Null: the application
    /// waits for a site at each start.
    /// </summary>
    public string? CopyFile { get; set; }

    /// <summary>How long the start waits for a site if there is no copy.</summary>
    public TimeSpan StartTimeout { get; set; } = TimeSpan.FromSeconds(10);

    /// <summary>Start without values if there is no copy and no site answers in time; they are added when one does.</summary>
    public bool IsOptional { get; set; }
}
