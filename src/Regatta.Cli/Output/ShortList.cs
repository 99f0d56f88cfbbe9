namespace Regatta.Cli.Output;

/// <summary>Formats a shortened list, such as "a, b, c and 4 more".</summary>
internal static class ShortList
{
    public const int MaxNames = 3;

    public static string Format(IReadOnlyCollection<string> names) => Format(names, names.Count);

    public static string Format(IEnumerable<string> firstNames, long count) =>
        string.Join(", ", firstNames.Take(MaxNames)) + (count > MaxNames ? $" and {count - MaxNames} more" : "");
}
