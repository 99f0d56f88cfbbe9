using System.Text.RegularExpressions;

namespace Regatta.Server.Features.Releases.Guards;

/// <summary>
/// JSON Schema's patterns follow ECMA-262. Even with <see cref="RegexOptions.ECMAScript"/>, .NET treats line ends, white space and
/// letters differently, and so accepts values that other validators refuse. Thread-safe.
/// </summary>
internal static partial class EcmaScriptPattern
{
    // Each ends with a range, so that a hyphen after it stays a literal.
    private const string Word = @"\x5FA-Za-z0-9";
    private const string NonWord = @"\u0000-/:-@\x5B-\x5E`{-\uFFFF";
    private const string Space = @"\t-\r \u00A0\u1680\u202F\u205F\u3000\uFEFF\u2000-\u200A\u2028-\u2029";
    private const string NonSpace = @"\u0000-\u0008\u000E-\u001F!-\u009F\u00A1-\u167F\u1681-\u1FFF\u200B-\u2027\u202A-\u202E"
        + @"\u2030-\u205E\u2060-\u2FFF\u3001-\uFEFE\uFF00-\uFFFF";

    /// <summary>Gives <c>$</c>, <c>.</c>, <c>\s</c>, <c>\w</c> and their negations the standard meanings. The flag s keeps dots.</summary>
    public static string Translate(string pattern)
    {
        bool keepsDots = DotAllFlagRegex().IsMatch(pattern);
        return TokenRegex().Replace(pattern, token => token.Value switch
        {
            "$" => @"(?!\n\z)$",
            "." when !keepsDots => @"[^\n\r\u2028\u2029]",
            @"\s" or @"\S" or @"\w" or @"\W" => $"[{ExpandEscape(token)}]",
            ['[', ..] => EscapeRegex().Replace(token.Value, ExpandEscape),
            _ => token.Value,
        });
    }

    private static string ExpandEscape(Match escape) => escape.Value switch
    {
        @"\s" => Space,
        @"\S" => NonSpace,
        @"\w" => Word,
        @"\W" => NonWord,
        _ => escape.Value,
    };

    /// <summary>Matches an escape, a character class, a dollar sign or a dot.</summary>
    [GeneratedRegex(@"\\.|\[\^?\]?(?>\\.|[^\]\\])*\]|[$.]", RegexOptions.Singleline)]
    private static partial Regex TokenRegex();

    [GeneratedRegex(@"\\.", RegexOptions.Singleline)]
    private static partial Regex EscapeRegex();

    [GeneratedRegex(@"(?<!\\)\(\?[imnx]*s")]
    private static partial Regex DotAllFlagRegex();
}
