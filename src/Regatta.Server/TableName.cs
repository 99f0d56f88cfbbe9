using System.Buffers;
using System.Text;

namespace Regatta.Server;

/// <summary>
/// Validates table names. A name has 1 to 128 characters from <c>A-Z a-z 0-9 . _ -</c>, and starts with a letter or digit. Such names need
/// no escaping in metrics, file names, URLs or key prefixes. They never contain a slash, which is the separator in catalogue keys.
/// </summary>
internal static class TableName
{
    public const int MaxLength = 128;

    public const string Rule = "1 to 128 characters of A-Z, a-z, 0-9, '.', '_' and '-', the first one a letter or a digit";

    private static readonly SearchValues<char> Allowed = SearchValues.Create(
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789._-");

    /// <summary>Validates a table name. Returns an error message for the client, or null if the name is valid.</summary>
    public static string? Problem(string name)
    {
        if (name.Length > MaxLength)
            return $"table name must be {Rule}; it has {name.Length} characters";
        int bad = name.AsSpan().IndexOfAnyExcept(Allowed);
        if (bad >= 0)
            return $"table name must be {Rule}; character {bad + 1} is {Show(name, bad)}";
        return name.Length == 0 || !char.IsAsciiLetterOrDigit(name[0]) ? $"table name must be {Rule}" : null;
    }

    // Show unprintable characters as code points, because the message goes to terminals and logs.
    private static string Show(string name, int index) =>
        name[index] is > ' ' and <= '~' ? $"'{name[index]}'"
        : Rune.TryGetRuneAt(name, index, out Rune rune) ? $"U+{rune.Value:X4}"
        : "not text";
}
