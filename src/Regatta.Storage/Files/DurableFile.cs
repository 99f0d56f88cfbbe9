using Microsoft.Win32.SafeHandles;
using Regatta.Platform;

namespace Regatta.Storage.Files;

/// <summary>Writes files so that they survive a power loss. All members are thread-safe.</summary>
/// <remarks>
/// These methods throw <see cref="SyncFailedException"/> if fsync fails, whereas .NET's flush methods ignore the error (see
/// docs/design/dependencies.md#net). Callers must then stop rather than retry. The kernel might have dropped the data, so a second sync
/// could succeed without writing it.
/// </remarks>
public static class DurableFile
{
    public static void Sync(SafeFileHandle file, string path)
    {
        try
        {
            FileSystem.Sync(file, path);
        }
        catch (IOException e)
        {
            throw new SyncFailedException($"{e.Message} What was written before may be lost: stop and check the disk.");
        }
    }

    public static void SyncDirectory(string path)
    {
        using SafeFileHandle? directory = FileSystem.OpenDirectory(path);
        if (directory is not null) Sync(directory, path);
    }

    /// <summary>Syncs all files under a directory, and the directories that contain them.</summary>
    /// <param name="excludedPath">The full path of a file that must not be opened.</param>
    internal static void SyncTree(string root, string excludedPath)
    {
        FileInfo[] files = new DirectoryInfo(root).GetFiles("*", new EnumerationOptions { RecurseSubdirectories = true });
        foreach (FileInfo file in files.Where(entry => entry is { Length: > 0, LinkTarget: null } && entry.FullName != excludedPath))
        {
            try
            {
                using SafeFileHandle handle = File.OpenHandle(file.FullName, FileMode.Open, FileSystem.SyncAccess, FileShare.ReadWrite);
                Sync(handle, file.FullName);
            }
            catch (UnauthorizedAccessException)
            {
                // The node cannot use this file either, so no data depends on it.
            }
        }

        HashSet<string> syncedDirectories = [Parent(root)];
        foreach (FileInfo file in files)
        {
            for (string directory = Parent(file.FullName); syncedDirectories.Add(directory); directory = Parent(directory))
                SyncDirectory(directory);
        }
    }

    /// <summary>Replaces a file atomically and durably. A crash during the call leaves either the old content or the new content.</summary>
    public static void Replace(string path, ReadOnlySpan<byte> content)
    {
        using FileReplacement replacement = FileReplacement.Begin(path);
        replacement.Stream.Write(content);
        replacement.Commit();
    }

    /// <summary>Creates a directory and any missing ancestors, syncing the parent of each. Does nothing if the directory exists.</summary>
    public static void CreateDirectory(string path)
    {
        string fullPath = Path.GetFullPath(path);
        if (Directory.Exists(fullPath)) return;
        string parent = Parent(fullPath);
        CreateDirectory(parent);
        Directory.CreateDirectory(fullPath);
        SyncDirectory(parent);
    }

    /// <summary>Renames a directory, and syncs both its old and its new parent.</summary>
    public static void MoveDirectory(string source, string target)
    {
        FileSystem.MoveDirectory(source, target);
        string from = Parent(Path.GetFullPath(source));
        string to = Parent(Path.GetFullPath(target));
        SyncDirectory(to);
        if (from != to) SyncDirectory(from);
    }

    /// <summary>
    /// Creates the directory <c>target</c> and hard-links every file of <c>source</c> into it. The source must not have subdirectories.
    /// Nothing is synced to disk.
    /// </summary>
    public static void LinkFiles(string source, string target)
    {
        Directory.CreateDirectory(target);
        foreach (string file in Directory.EnumerateFiles(source))
            File.CreateHardLink(Path.Combine(target, Path.GetFileName(file)), file);
    }

    /// <summary>Copies a directory recursively, without syncing the copy to disk.</summary>
    /// <param name="isImmutable">Selects the files to hard-link instead of copying, if the file system supports hard links.</param>
    internal static void CloneTree(string source, string target, Func<string, bool> isImmutable)
    {
        Directory.CreateDirectory(target);
        foreach (string directory in Directory.EnumerateDirectories(source))
            CloneTree(directory, Path.Combine(target, Path.GetFileName(directory)), isImmutable);
        foreach (string file in Directory.EnumerateFiles(source))
        {
            string targetFile = Path.Combine(target, Path.GetFileName(file));
            if (!isImmutable(file) || !FileSystem.TryHardLink(file, targetFile))
                File.Copy(file, targetFile);
        }
    }

    internal static string Parent(string fullPath) =>
        Path.GetDirectoryName(Path.TrimEndingDirectorySeparator(fullPath))
        ?? throw new ArgumentException($"{fullPath} has no parent directory", nameof(fullPath));
}
