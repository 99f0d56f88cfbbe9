namespace Regatta.Cli.Settings;

/// <summary>An element of a parsed YAML or JSON configuration file: a scalar, a list or a map.</summary>
/// <param name="Place">Where the value is written, for error messages: the file, and the line if known.</param>
internal abstract record ConfigNode(string Place)
{
    /// <summary>The element's line number in the file, or 0 if it is unknown.</summary>
    public long Line { get; init; }
}

/// <summary>A single value in a configuration file, as opposed to a list or map.</summary>
/// <param name="Place">Where the value is written, for error messages: the file, and the line if known.</param>
/// <param name="Text">The value as text; null if the key has no value.</param>
internal sealed record ConfigScalar(string Place, string? Text) : ConfigNode(Place);

/// <summary>A list in a configuration file.</summary>
internal sealed record ConfigList(string Place, IReadOnlyList<ConfigNode> Items) : ConfigNode(Place);

/// <summary>A map of keys to values in a configuration file.</summary>
internal sealed record ConfigMap(string Place, IReadOnlyList<KeyValuePair<string, ConfigNode>> Entries) : ConfigNode(Place);
