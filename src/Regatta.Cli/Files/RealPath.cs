namespace Regatta.Cli.Files;

/// <summary>
/// Resolves all symbolic links in a path, like realpath(3). .NET's own methods are not enough: they resolve a link only in the last path
/// component, and they remove <c>..</c> without first resolving the links before it.
/// </summary>
internal static class RealPath
{
    /// <summary>The same limit as on Linux.</summary>
    private const int MaxLinks = 40;

    /// <returns>A full path that contains no link; null if the path does not exist, or its links form a loop.</returns>
    public static string? Resolve(string path)
    {
        int linkCount = 0;
        return Walk("", Path.GetFullPath(path));

        string? Walk(string directory, string subpath)
        {
            string root = Path.GetPathRoot(subpath) ?? "";
            string? current = root.Length > 0 ? root : directory;
            foreach (string name in subpath[root.Length..].Split(['/', Path.DirectorySeparatorChar], StringSplitOptions.RemoveEmptyEntries))
            {
                FileInfo next = new(Path.Join(current, name));
                if (next.LinkTarget is not { } target)
                    current = next.FullName;
                else if (++linkCount > MaxLinks)
                    return null;
                else
                    current = Walk(current, target);

                if (!Path.Exists(current))
                    return null;
            }

            return current;
        }
    }
}
