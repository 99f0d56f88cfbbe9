using Regatta.Security;

namespace Regatta.Server.Kv.Readers;

/// <summary>Sanitizes text that comes from applications or health checks, so that it is safe to log and to show in a terminal.</summary>
internal static class ShortText
{
    private const int MostNames = 5;

    /// <summary>Formats a shortened list of names, such as "a, b, c, d, e and 4 more".</summary>
    public static string List(IReadOnlyList<string> names) =>
        string.Join(", ", names.Take(MostNames)) + (names.Count - MostNames is > 0 and int more ? $" and {more} more" : "");

    /// <summary>Truncates text to <c>most</c> characters, and replaces line breaks and other control characters with spaces.</summary>
    public static string Of(string text, int most) => UntrustedText.Line(text, most);
}
