namespace Regatta.Server;

/// <summary>Lists names in a message, which must stay short in a fleet of any size.</summary>
internal static class NameList
{
    private const int MaxListedNames = 10;

    public static string FormatNames(string[] names) =>
        string.Join(", ", names.Take(MaxListedNames)) + (names.Length > MaxListedNames ? $" and {names.Length - MaxListedNames} more" : "");
}
