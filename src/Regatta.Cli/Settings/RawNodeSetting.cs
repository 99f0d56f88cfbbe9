namespace Regatta.Cli.Settings;

/// <summary>One value that the user has given for a node option, and where it came from.</summary>
/// <param name="Name">The name of an existing option.</param>
/// <param name="Text">The unparsed value.</param>
/// <param name="Source">The flag, environment variable, or file and line.</param>
internal sealed record RawNodeSetting(string Name, string Text, string Source);

/// <summary>The node options read from one source (flags, environment or configuration file), with that source's errors.</summary>
/// <param name="Settings">The values found for known options, not yet parsed.</param>
/// <param name="Errors">Error messages; each says where the error is.</param>
internal sealed record SettingsLayer(IReadOnlyList<RawNodeSetting> Settings, IReadOnlyList<string> Errors)
{
    public static readonly SettingsLayer Empty = new([], []);
}
