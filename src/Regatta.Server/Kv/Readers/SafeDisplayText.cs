using Regatta.Security;

namespace Regatta.Server.Kv.Readers;

/// <summary>Sanitizes text that comes from applications or health checks, so that it is safe to log and to show in a terminal.</summary>
internal static class SafeDisplayText
{
    private const int MaxListedNames = 5;

    /// <summary>Formats a shortened list of names, such as "a, b, c, d, e and 4 more".</summary>
    public static string FormatList(IReadOnlyList<string> names) =>
        string.Join(", ", names.Take(MaxListedNames)) + (names.Count - MaxListedNames is > 0 and int more ? $" and {more} more" : "");

    /// <summary>Truncates text to <c>maxLength</c> characters, and replaces line breaks and other control characters with spaces.</summary>
    public static string Sanitize(string text, int maxLength) => UntrustedText.SanitizeLine(text, maxLength);
}
