namespace Regatta.Cli.Settings;

/// <param name="SourceLocation">Where the value is written, for error messages: the file, and the line if known.</param>
internal closed record ConfigElement(string SourceLocation)
{
    /// <summary>The element's line number in the file, or 0 if it is unknown.</summary>
    public long Line { get; init; }
}

/// <param name="Text">The value as text; null if the key has no value.</param>
internal sealed record ConfigScalar(string SourceLocation, string? Text) : ConfigElement(SourceLocation);

internal sealed record ConfigList(string SourceLocation, IReadOnlyList<ConfigElement> Items) : ConfigElement(SourceLocation);

internal sealed record ConfigMap(string SourceLocation, IReadOnlyList<KeyValuePair<string, ConfigElement>> Entries)
    : ConfigElement(SourceLocation);
