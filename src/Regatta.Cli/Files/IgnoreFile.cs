using System.Text.RegularExpressions;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Platform;

namespace Regatta.Cli.Files;

/// <param name="Folder">The folder of the rule's file, relative to the root. It is empty or ends with a slash.</param>
internal sealed record IgnoreRule(string Folder, GitignorePattern Pattern, bool IsNegated)
{
    public bool Matches(string path, bool isDirectory) => Pattern.Matches(path[Folder.Length..], isDirectory);
}

/// <summary>Reads the rules of a file in gitignore(5) syntax.</summary>
internal static partial class IgnoreFile
{
    public const string OwnName = ".regattaignore";
    public const string GitName = ".gitignore";

    /// <returns>No rules if the folder has no such file.</returns>
    /// <exception cref="CommandException">The file is malformed, or is not a regular file.</exception>
    public static IgnoreRule[] Read(string root, string folder, string name)
    {
        string file = Path.Join(root, folder, name);
        if (!File.Exists(file))
            return [];
        if (new FileInfo(file).LinkTarget is not null || FileSystem.IsSpecial(file))
            throw CommandException.UsageError(
                $"{KeyFileTree.EscapeForDisplay(file)} is a symbolic link or a special file",
                "replace it with a regular file containing the rules");
        return Parse(LineEndRegex().Split(FileArgumentReader.ReadText(file)), folder, file);
    }

    public static IgnoreRule[] Parse(string[] lines, string folder, string file)
    {
        List<IgnoreRule> rules = [];
        foreach ((int index, string line) in lines.Index())
        {
            string text = line.EndsWith("\\ ", StringComparison.Ordinal) ? line : line.TrimEnd(' ');
            if (text.AsSpan().TrimStart() is [] or ['#', ..])
                continue;
            string location = $"{file}, line {index + 1}";
            bool isNegated = text[0] == '!';
            string pattern = isNegated ? text[1..] : text;
            // Git's own files mean what they mean to Git.
            if (Path.GetFileName(file) == OwnName && FindSlip(pattern) is { } slip)
                throw CommandException.UsageError(KeyFileTree.EscapeForDisplay($"{location}: the pattern '{text}' ") + slip);
            rules.Add(new IgnoreRule(folder, new GitignorePattern(pattern, location), isNegated));
        }

        return [.. rules];
    }

    /// <summary>Whether someone meant this file to hold rules, although it is not read.</summary>
    public static bool IsMisnamed(string root, string folder, string name)
    {
        bool isSimilar = name.Equals(OwnName, StringComparison.OrdinalIgnoreCase)
            || name.Equals(OwnName + ".txt", StringComparison.OrdinalIgnoreCase);
        return isSimilar && !File.Exists(Path.Join(root, folder, OwnName));
    }

    /// <summary>Finds the slips that make a valid pattern match nothing, so that its files would be published.</summary>
    private static string? FindSlip(string pattern)
    {
        if (pattern.Length > 0 && (char.IsWhiteSpace(pattern[0]) || pattern[^1] is '\t' or '\u00A0'))
            return "begins or ends with white space, which is part of it; remove that";
        if (pattern.Contains(" #", StringComparison.Ordinal))
            return "ends with a comment, which is part of it; move the comment to its own line";
        if (pattern is ['"', .., '"'] or ['\'', .., '\''])
            return "has quotes around it, which are part of it; remove them";
        if (pattern is ['.', '/', ..] or ['.', '.', '/', ..])
            return "begins with a dot folder, and so matches nothing; begin with / for this directory";
        return BackslashSeparatorRegex().IsMatch(pattern) ? "has a backslash; separate folders with /" : null;
    }

    // macOS has files named Icon and a carriage return, for which GitHub's template has a pattern with brackets.
    [GeneratedRegex(@"\r*\n|\r(?!\])")]
    private static partial Regex LineEndRegex();

    [GeneratedRegex(@"\\[\p{L}\d]")]
    private static partial Regex BackslashSeparatorRegex();
}
