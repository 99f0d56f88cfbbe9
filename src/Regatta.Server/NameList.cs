namespace Regatta.Server;

/// <summary>Lists names in a message, which must stay short in a fleet of any size.</summary>
internal static class NameList
{
    private const int MaxNames = 10;

    public static string Names(string[] names) =>
        string.Join(", ", names.Take(MaxNames)) + (names.Length > MaxNames ? $" and {names.Length - MaxNames} more" : "");
}
