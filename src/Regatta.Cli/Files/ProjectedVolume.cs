using Regatta.Cli.Running;

namespace Regatta.Cli.Files;

/// <summary>
/// A directory as Kubernetes mounts a ConfigMap or a Secret, and as <c>sync</c> fills it. The files are in a hidden subdirectory, to which
/// the link <c>..data</c> points. All visible names are links through that one.
/// </summary>
internal static class ProjectedVolume
{
    public const string DataLinkName = "..data";

    /// <summary>Returns the subdirectory with the current files, or null if this is no such directory.</summary>
    /// <exception cref="CommandException">Other files lie beside the links, and would be left out.</exception>
    public static string? FindCurrentFiles(string root)
    {
        string? target = new FileInfo(Path.Join(root, DataLinkName)).LinkTarget;
        // The link must stay inside, or a pull request could make a CI job publish any directory of its machine.
        if (target is not ['.', '.', _, ..] || Path.GetFileName(target) != target)
            return null;
        DirectoryInfo current = new(Path.Join(root, target));
        if (!current.Exists || current.LinkTarget is not null)
            return null;
        if (new DirectoryInfo(root).EnumerateFileSystemInfos().FirstOrDefault(IsForeign) is { } foreign)
        {
            throw CommandException.UsageError(
                $"{root} is a mounted or synced volume, but {KeyFileTree.EscapeForDisplay(foreign.Name)} is not one of its files",
                $"move it, or specify {Path.Join(root, DataLinkName)} to leave it out");
        }

        return current.FullName;
    }

    private static bool IsForeign(FileSystemInfo entry) =>
        entry.Name is not ("lost+found" or ['.', '.', ..]) && entry.LinkTarget != Path.Join(DataLinkName, entry.Name);
}
