using System.Text.RegularExpressions;
using MAB.DotIgnore;
using Regatta.Cli.Running;

namespace Regatta.Cli.Files;

/// <summary>A path pattern in gitignore(5) syntax. This class does not handle negation with "!".</summary>
/// <remarks>
/// The <c>Matcher</c> library class is used only to translate wildcards into a regex. The library's own matching differs from git's: it
/// lets <c>/*.c</c> match <c>a/b.c</c>.
/// </remarks>
internal sealed partial class PathPattern
{
    private readonly Regex _paths;
    private readonly bool _needsDirectory;

    /// <param name="place">Where the pattern came from, for error messages.</param>
    /// <exception cref="CommandException">The pattern is malformed or unsupported.</exception>
    public PathPattern(string text, string place)
    {
        _needsDirectory = text.EndsWith('/');
        _paths = Translate(text.TrimEnd('/')) ?? throw CommandException.Usage(
            FileTree.Printable($"{place}: cannot use the pattern '{text}'"), "check its brackets, and write ? for a special character");
    }

    public bool Matches(string path, bool isDirectory) => (isDirectory || !_needsDirectory) && _paths.IsMatch(path);

    /// <summary>Returns true if the pattern matches the given file or any of its parent directories.</summary>
    public bool Covers(string file) =>
        Matches(file, isDirectory: false) || KeyPaths.Folders(file).Any(folder => Matches(folder, isDirectory: true));

    private static Regex? Translate(string text)
    {
        if (text.Length == 0 || Mistranslated().IsMatch(text))
            return null;
        string fromRoot = text.Contains('/', StringComparison.Ordinal) ? text.TrimStart('/') : "**/" + text;
        try
        {
            return Matcher.ToRegex(StarsInName().Replace(fromRoot, "*")) is { } expression ? new Regex(expression) : null;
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
    private static partial Regex Mistranslated();

    [GeneratedRegex(@"(?<=[^/*])\*{2,}|\*{2,}(?=[^/*])")]
    private static partial Regex StarsInName();
}
