using Regatta.Cli.Running;

namespace Regatta.Cli.Files;

/// <summary>
/// Applies the .regattaignore and .gitignore files of a directory tree. As in Git, the last matching rule wins, and ignoring a directory
/// ignores everything in it. Git's rules decide only if none of ours matches.
/// </summary>
internal sealed class IgnoreRules(string root)
{
    private const int MaxCachedFolders = 100_000;

    private static readonly FolderRules Defaults = new(IgnoreFile.Parse([".env", ".env.*"], "", "the default rules"), Git: []);

    /// <summary>Caches the rules by folder path, which is empty or ends with a slash. The value is null for an ignored folder.</summary>
    private readonly Dictionary<string, FolderRules?> _rulesByFolder = [];

    /// <param name="path">The slash-separated path, relative to the root. It need not exist.</param>
    /// <exception cref="CommandException">An ignore file is malformed.</exception>
    public bool IsIgnored(string path, bool isDirectory)
    {
        int nameStart = path.LastIndexOf('/') + 1;
        string name = path[nameStart..];
        // Always ignore .git. In a CI checkout it holds credentials, which a pull request could otherwise expose by changing the ignore
        // rules.
        if (KeyFilePathMapper.IsGitDirectoryName(name) || name.Equals(IgnoreFile.OwnName, StringComparison.OrdinalIgnoreCase))
            return true;
        if (GetRules(path[..nameStart]) is not { } rules)
            return true;
        IgnoreRule? decisive = Array.FindLast(rules.Own, Matches) ?? Array.FindLast(rules.Git, Matches);
        return decisive is { IsNegated: false };

        bool Matches(IgnoreRule rule) => rule.Matches(path, isDirectory);
    }

    private FolderRules? GetRules(string folder)
    {
        if (_rulesByFolder.TryGetValue(folder, out FolderRules? cached))
            return cached;
        if (_rulesByFolder.Count >= MaxCachedFolders)
            _rulesByFolder.Clear();
        if (GetInheritedRules(folder) is not { } inherited)
            return _rulesByFolder[folder] = null;
        return _rulesByFolder[folder] = new FolderRules(
            [.. inherited.Own, .. IgnoreFile.Read(root, folder, IgnoreFile.OwnName)],
            [.. inherited.Git, .. IgnoreFile.Read(root, folder, IgnoreFile.GitName)]);
    }

    private FolderRules? GetInheritedRules(string folder)
    {
        if (folder.Length == 0)
            return Defaults;
        string path = folder[..^1];
        if (IsIgnored(path, isDirectory: true))
            return null;
        string parent = folder[..(path.LastIndexOf('/') + 1)];
        return GetRules(parent);
    }

    private sealed record FolderRules(IgnoreRule[] Own, IgnoreRule[] Git);
}
