using System.Text.RegularExpressions;
using MAB.DotIgnore;
using Regatta.Cli.Running;

namespace Regatta.Cli.Files;

/// <summary>A path pattern in gitignore(5) syntax. This class does not handle negation with "!".</summary>
/// <remarks>
/// The <c>Matcher</c> library class is used only to translate wildcards into a regex. The library's own matching differs from git's: it
/// lets <c>/*.c</c> match <c>a/b.c</c>.
/// </remarks>
internal sealed partial class GitignorePattern
{
    private readonly Regex _regex;
    private readonly bool _isDirectoryOnly;

    /// <param name="location">Where the pattern came from, for error messages.</param>
    /// <exception cref="CommandException">The pattern is malformed or unsupported.</exception>
    public GitignorePattern(string text, string location)
    {
        _isDirectoryOnly = text.EndsWith('/');
        _regex = ToRegex(text.TrimEnd('/')) ?? throw CommandException.UsageError(
            KeyFileTree.EscapeForDisplay($"{location}: cannot use the pattern '{text}'"),
            "check its brackets, and write ? for a special character");
    }

    public bool Matches(string path, bool isDirectory) => (isDirectory || !_isDirectoryOnly) && _regex.IsMatch(path);

    public bool MatchesFileOrParent(string file) =>
        Matches(file, isDirectory: false) || KeyFilePathMapper.GetParents(file).Any(folder => Matches(folder, isDirectory: true));

    private static Regex? ToRegex(string text)
    {
        // These characters need no backslash, and Matcher.ToRegex mistranslates one.
        text = EscapeRegex().Replace(text, static escape => ".${}()|+".Contains(escape.Value[1]) ? escape.Value[1..] : escape.Value);
        if (text.Length == 0 || UnsupportedSyntaxRegex().IsMatch(text))
            return null;
        string fromRoot = text.Contains('/', StringComparison.Ordinal) ? text.TrimStart('/') : "**/" + text;
        try
        {
            return Matcher.ToRegex(RepeatedStarsRegex().Replace(fromRoot, "*")) is { } expression ? new Regex(expression) : null;
        }
        catch (Exception e) when (e is ArgumentException or IndexOutOfRangeException)
        {
            return null;
        }
    }

    /// <summary>
    /// Finds special characters and unclosed brackets that <c>Matcher.ToRegex</c> translates wrongly. Such patterns are rejected, because
    /// an ignore rule that never matches could let a secret be uploaded.
    /// </summary>
    [GeneratedRegex(@"(?<!\[)[!^]|\\[.${}()|+]|(?<!\\)\[[^\]]*$")]
    private static partial Regex UnsupportedSyntaxRegex();

    [GeneratedRegex(@"\\.")]
    private static partial Regex EscapeRegex();

    [GeneratedRegex(@"(?<=[^/*])\*{2,}|\*{2,}(?=[^/*])")]
    private static partial Regex RepeatedStarsRegex();
}
