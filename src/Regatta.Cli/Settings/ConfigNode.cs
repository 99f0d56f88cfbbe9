namespace Regatta.Cli.Settings;

/// <summary>A value in a configuration file, whatever its syntax.</summary>
/// <param name="Place">File, and line if known.</param>
internal abstract record ConfigNode(string Place);

/// <summary>A single value in a configuration file, as opposed to a list or map.</summary>
/// <param name="Place">File, and line if known.</param>
/// <param name="Text">Null: the key has no value.</param>
internal sealed record ConfigScalar(string Place, string? Text) : ConfigNode(Place);

internal sealed record ConfigList(string Place, IReadOnlyList<ConfigNode> Items) : ConfigNode(Place);

internal sealed record ConfigMap(string Place, IReadOnlyList<KeyValuePair<string, ConfigNode>> Entries) : ConfigNode(Place);
