namespace Regatta.Server;

/// <summary>Lists names in a message, which must stay short in a fleet of any size.</summary>
internal static class NameList
{
    public const int MaxListed = 10;

    public static string FormatNames(string[] names) => Format(names, MaxListed);

    /// <summary>Formats a shorter list, such as "a, b, c, d, e and 4 more".</summary>
    public static string FormatBriefly(string[] names) => Format(names, maxListed: 5);

    private static string Format(string[] names, int maxListed) =>
        string.Join(", ", names.Take(maxListed)) + (names.Length > maxListed ? $" and {names.Length - maxListed} more" : "");
}
