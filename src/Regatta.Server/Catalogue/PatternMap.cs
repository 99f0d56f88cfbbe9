using System.Collections.Immutable;

namespace Regatta.Server.Catalogue;

/// <summary>Finds the most specific entry for a name: its own, or that of its longest prefix followed by *. Immutable.</summary>
internal sealed class PatternMap<T>(ImmutableSortedDictionary<string, T> entries)
{
    private readonly Dictionary<string, string> _patternsByPrefix =
        entries.Keys.Where(IsPattern).ToDictionary(static pattern => pattern[..^1], StringComparer.Ordinal);

    private readonly int[] _prefixLengths =
        [.. entries.Keys.Where(IsPattern).Select(static pattern => pattern.Length - 1).Distinct().OrderDescending()];

    /// <returns>The key of the entry, or null if none matches.</returns>
    public string? FindKey(string name)
    {
        if (entries.ContainsKey(name))
            return name;
        var patterns = _patternsByPrefix.GetAlternateLookup<ReadOnlySpan<char>>();
        foreach (int length in _prefixLengths)
        {
            if (length <= name.Length && patterns.TryGetValue(name.AsSpan(0, length), out string? pattern))
                return pattern;
        }

        return null;
    }

    public T? Find(string name) => FindKey(name) is { } key ? entries[key] : default;

    private static bool IsPattern(string key) => key.EndsWith('*');
}
