using Regatta.Cli.Running;
using Regatta.Platform;

namespace Regatta.Cli.Files;

/// <summary>
/// Applies the .regattaignore files of a directory tree. As in Git, the last matching rule wins, and ignoring a directory ignores
/// everything in it.
/// </summary>
internal sealed class IgnoreRules(string root)
{
    public const string FileName = ".regattaignore";

    private const int MaxCachedFolders = 100_000;

    private static readonly Rule[] Defaults = Parse([".env", ".env.*"], "", "the default rules");

    /// <summary>Caches the rules by folder path, which is empty or ends with a slash. The value is null for an ignored folder.</summary>
    private readonly Dictionary<string, Rule[]?> _rulesByFolder = [];

    /// <param name="path">The slash-separated path, relative to the root. It need not exist.</param>
    /// <exception cref="CommandException">An ignore file is malformed.</exception>
    public bool IsIgnored(string path, bool isDirectory)
    {
        int nameStart = path.LastIndexOf('/') + 1;
        // Always ignore .git. In a CI checkout it holds credentials, which a pull request could otherwise expose by changing the ignore
        // rules.
        return KeyFilePathMapper.IsGitDirectoryName(path[nameStart..])
            || path[nameStart..].Equals(FileName, StringComparison.OrdinalIgnoreCase) || GetRules(path[..nameStart]) is not { } rules
            || Array.FindLast(rules, rule => rule.Pattern.Matches(path[rule.Folder.Length..], isDirectory)) is { IsNegated: false };
    }

    private static Rule[] Parse(string[] lines, string folder, string file) =>
    [
        .. from line in lines.Index()
           let text = line.Item.EndsWith("\\ ", StringComparison.Ordinal) ? line.Item : line.Item.TrimEnd(' ')
           where text is [not '#', ..]
           let isNegated = text[0] == '!'
           select new Rule(folder, new GitignorePattern(isNegated ? text[1..] : text, $"{file}, line {line.Index + 1}"), isNegated),
    ];

    private Rule[]? GetRules(string folder)
    {
        if (_rulesByFolder.TryGetValue(folder, out Rule[]? cached))
            return cached;
        if (_rulesByFolder.Count >= MaxCachedFolders)
            _rulesByFolder.Clear();
        Rule[]? inherited = GetInheritedRules(folder);
        return _rulesByFolder[folder] = inherited is null ? null : [.. inherited, .. Read(folder)];
    }

    private Rule[]? GetInheritedRules(string folder)
    {
        if (folder.Length == 0)
            return Defaults;
        string path = folder[..^1];
        if (IsIgnored(path, isDirectory: true))
            return null;
        string parent = folder[..(path.LastIndexOf('/') + 1)];
        return GetRules(parent);
    }

    private Rule[] Read(string folder)
    {
        string file = Path.Join(root, folder, FileName);
        if (!File.Exists(file))
            return [];
        if (new FileInfo(file).LinkTarget is not null || FileSystem.IsSpecial(file))
            throw CommandException.UsageError(
                $"{KeyFileTree.EscapeForDisplay(file)} is a symbolic link or a special file",
                "replace it with a regular file containing the rules");
        return Parse(File.ReadAllLines(file), folder, file);
    }

    private sealed record Rule(string Folder, GitignorePattern Pattern, bool IsNegated);
}
