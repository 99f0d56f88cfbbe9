using System.Globalization;
using System.Text;

namespace Regatta.Security;

/// <summary>Makes text from another site safe to log, to show, and to put into a suggested command. Pure and thread-safe.</summary>
internal static class UntrustedText
{
    public const int MaxNameLength = 300;

    private const int MaxMessageLength = 2000;
    private const int MaxLines = 50;
    private const string QuotePrefix = "  > ";

    /// <summary>
    /// Returns one line of at most <paramref name="maxLength"/> characters. Each run of control characters, invisible characters and white
    /// space becomes one space, because a terminal wraps a padded line into what looks like a new one.
    /// </summary>
    public static string SanitizeLine(string text, int maxLength = MaxMessageLength)
    {
        if (text.Length <= maxLength && !text.AsSpan().ContainsAnyExceptInRange(' ', '~') && !text.Contains("  ", StringComparison.Ordinal))
            return text;
        StringBuilder line = new();
        foreach (Rune rune in text.EnumerateRunes().Take(maxLength))
        {
            if (!Rune.IsControl(rune) && !Rune.IsWhiteSpace(rune) && Rune.GetUnicodeCategory(rune) != UnicodeCategory.Format)
                line.Append(rune);
            else if (line is not [.., ' '])
                line.Append(' ');
        }

        return line.ToString();
    }

    /// <summary>
    /// Cleans each line of an error message, and marks those after the first as a quotation, so that none looks like our own advice. The
    /// lines stay apart, because the later ones may quote values, which the audit log must omit.
    /// </summary>
    public static string SanitizeLines(string text) => string.Join('\n' + QuotePrefix, text.Split('\n', MaxLines)
        .Select(static line =>
            SanitizeLine(line.StartsWith(QuotePrefix, StringComparison.Ordinal) ? line[QuotePrefix.Length..] : line).TrimStart()));

    /// <summary>Whether a name can be shown as it is. Refuse any other name: a cleaned one could equal the name of another site.</summary>
    public static bool IsSafeName(string name) => SanitizeLine(name, MaxNameLength) == name;

    /// <summary>Quotes a word for a POSIX shell, if it needs quotes.</summary>
    public static string ShellQuote(string word)
    {
        if (word.Length > 0 && word.All(static letter => char.IsAsciiLetterOrDigit(letter) || "-_.,:/@".Contains(letter)))
            return word;
        return $"'{word.Replace("'", "'\"'\"'", StringComparison.Ordinal)}'";
    }

    /// <summary>
    /// Returns a name as an argument of a suggested command. Returns the placeholder NAME if the command could take the name for an option
    /// or a response file, or if quotes would not protect it in every shell.
    /// </summary>
    public static string ShellArgument(string name) =>
        name is ['-' or '@', ..] || !IsSafeName(name) || name.Any("'\"`\\&|<>%".Contains) ? "NAME" : ShellQuote(name);
}
