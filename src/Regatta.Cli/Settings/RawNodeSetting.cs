namespace Regatta.Cli.Settings;

/// <param name="Name">The name of an existing option.</param>
/// <param name="Text">The unparsed value.</param>
/// <param name="Source">The flag, environment variable, or file and line.</param>
internal sealed record RawNodeSetting(string Name, string Text, string Source)
{
    public bool IsVariable { get; init; }
}

/// <param name="Errors">Error messages; each says where the error is.</param>
internal sealed record SettingsLayer(IReadOnlyList<RawNodeSetting> Settings, IReadOnlyList<string> Errors)
{
    public static readonly SettingsLayer Empty = new([], []);

    public IReadOnlyList<UnsupportedGoSetting> GoSettings { get; init; } = [];
}
