using System.Text.RegularExpressions;

namespace Regatta.Cli.Running;

/// <summary>Finds the <c>USER:PASSWORD@</c> of URLs in any text, even if a URL is malformed. Pure.</summary>
internal static partial class UrlPasswords
{
    public static bool AppearIn(string text) => UserInfoPattern().IsMatch(text);

    public static string Mask(string text) => UserInfoPattern().Replace(text, "://***@");

    // People leave a slash or an @ in a password unescaped. A name without a password is often a token.
    [GeneratedRegex(@"://([^\s/:]*:\S*|[^\s/]+)@", RegexOptions.CultureInvariant | RegexOptions.NonBacktracking)]
    private static partial Regex UserInfoPattern();
}
