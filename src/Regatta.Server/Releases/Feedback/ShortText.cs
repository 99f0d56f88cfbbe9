using System.Text;

namespace Regatta.Server.Releases.Feedback;

/// <summary>Makes text from applications and checks safe for logs and terminals.</summary>
internal static class ShortText
{
    /// <summary>One line of at most this many characters.</summary>
    public static string Of(string text, int most) =>
        string.Concat(text.EnumerateRunes().Take(most).Select(static rune => Rune.IsControl(rune) ? new Rune(' ') : rune));
}
