using Google.Protobuf;
using Microsoft.Win32.SafeHandles;
using Regatta.Cli.Running;
using Regatta.Platform;
using Regatta.Storage.Files;

namespace Regatta.Cli.Files;

/// <summary>A directory whose files all change in one step, which survives a crash. One process owns it. Not thread-safe.</summary>
/// <remarks>
/// <c>NAME</c> links to <c>.current/NAME</c>, and <c>.current</c> links to a snapshot under <c>.regatta/</c>. Replacing <c>.current</c> is
/// the only step that readers notice: a link for a name that the snapshot lacks opens like a missing file.
/// </remarks>
internal sealed class SyncedDirectory : IDisposable
{
    private const string CurrentName = ".current";
    private const string StoreName = ".regatta";

    private readonly SafeFileHandle _lock;

    /// <exception cref="CommandException">The directory has other content, or another process owns it.</exception>
    public SyncedDirectory(string root)
    {
        Root = Path.GetFullPath(root);
        DurableFile.CreateDirectory(Root);
        if (!Directory.Exists(Store) && VisibleNames(Root).FirstOrDefault(static name => name != "lost+found") is { } other)
        {
            throw CommandException.Usage(
                $"{root} already contains other files, such as {FileTree.Printable(other)}", "sync into a new or empty directory");
        }

        DurableFile.CreateDirectory(Store);
        try
        {
            _lock = File.OpenHandle(Path.Join(Store, "lock"), FileMode.OpenOrCreate, FileAccess.Write, FileShare.None);
        }
        catch (IOException e)
        {
            throw new CommandException(ExitCode.Failed, $"cannot lock {root}: {e.Message}", "only one `regatta sync` can use a directory");
        }
    }

    public string Root { get; }

    private string Store => Path.Join(Root, StoreName);

    /// <summary>The path of the snapshot in use; null before the first switch.</summary>
    private string? Current => new FileInfo(Path.Join(Root, CurrentName)).LinkTarget is { } target ? Path.Join(Root, target) : null;

    /// <summary>The link to the files of a synced directory; null for any other directory.</summary>
    public static string? FilesLink(string root) => Directory.Exists(Path.Join(root, StoreName)) ? Path.Join(root, CurrentName) : null;

    public SyncState? LoadState() => Current is { } snapshot ? SyncState.Load(snapshot) : null;

    public void SaveState(SyncState state) => state.Save(Current!);

    /// <summary>Switches to these files and this state, unless the directory has the same files already.</summary>
    /// <param name="files">By paths from <see cref="KeyPaths"/>.</param>
    /// <returns>Whether it has switched.</returns>
    public bool Publish(Dictionary<string, ByteString> files, SyncState state, CancellationToken token)
    {
        string? previous = Current;
        HashSet<string> names = [.. files.Keys.Select(static path => path.Split('/', 2)[0])];
        AddLinks(names);
        // Comparing with the disk rather than with the last revision also repairs local edits.
        string[] present = previous is null ? [] : FilesOf(previous);
        HashSet<string> unchanged = [.. present.Where(path =>
            files.TryGetValue(path, out ByteString? value) && value.Span.SequenceEqual(File.ReadAllBytes(Path.Join(previous, path))))];
        bool differs = previous is null || unchanged.Count != files.Count || unchanged.Count != present.Length;
        if (differs)
        {
            // The previous snapshot stays until the next change, for programs that are still reading it.
            foreach (string old in Directory.GetDirectories(Store).Where(snapshot => snapshot != previous))
                Directory.Delete(old, recursive: true);
            string next = $"{StoreName}/{state.Revision}-{Guid.NewGuid():N}";
            Stage(Path.Join(Root, next), files, path => unchanged.Contains(path) ? Path.Join(previous, path) : null, token);
            state.Save(Path.Join(Root, next));
            SwitchTo(next);
        }

        foreach (string name in VisibleNames(Root).Where(name => !names.Contains(name) && IsOurLink(name)))
            File.Delete(Path.Join(Root, name));
        return differs;
    }

    public void Dispose() => _lock.Dispose();

    private static IEnumerable<string> VisibleNames(string directory) =>
        new DirectoryInfo(directory).GetFileSystemInfos().Select(static entry => entry.Name).Where(static name => !name.StartsWith('.'));

    private static string[] FilesOf(string snapshot)
    {
        EnumerationOptions options = new()
        {
            RecurseSubdirectories = true,
            AttributesToSkip = FileAttributes.Hidden | FileAttributes.ReparsePoint,
        };
        return [.. Directory.EnumerateFiles(snapshot, "*", options).Select(file => Path.GetRelativePath(snapshot, file))];
    }

    /// <param name="existingCopy">A file that has a path's content already. Linking to it keeps its modification time.</param>
    private static void Stage(
        string snapshot, Dictionary<string, ByteString> files, Func<string, string?> existingCopy, CancellationToken token)
    {
        DurableFile.CreateDirectory(snapshot);
        string[] folders = [.. files.Keys.SelectMany(KeyPaths.Folders).Distinct().Select(folder => Path.Join(snapshot, folder))];
        foreach (string folder in folders)
            Directory.CreateDirectory(folder);
        foreach ((string path, ByteString value) in files)
        {
            token.ThrowIfCancellationRequested();
            string target = Path.Join(snapshot, path);
            if (existingCopy(path) is { } copy && FileSystem.TryHardLink(copy, target))
                continue;
            using SafeFileHandle file = File.OpenHandle(target, FileMode.CreateNew, FileAccess.Write);
            RandomAccess.Write(file, value.Span, 0);
            DurableFile.Sync(file, target);
        }

        foreach (string folder in folders)
            DurableFile.SyncDirectory(folder);
    }

    private void AddLinks(HashSet<string> names)
    {
        string[] missing = [.. names.Where(name => !IsOurLink(name))];
        if (missing.Select(name => Path.Join(Root, name)).FirstOrDefault(Path.Exists) is { } foreign)
        {
            throw new CommandException(
                ExitCode.Failed, $"{FileTree.Printable(foreign)} was not created by sync, and a key has the same name", "move it away");
        }

        foreach (string name in missing)
            File.CreateSymbolicLink(Path.Join(Root, name), $"{CurrentName}/{name}");
        DurableFile.SyncDirectory(Root);
    }

    private void SwitchTo(string snapshot)
    {
        string link = Path.Join(Root, CurrentName + ".tmp");
        File.Delete(link);
        File.CreateSymbolicLink(link, snapshot);
        FileSystem.Replace(link, Path.Join(Root, CurrentName));
        DurableFile.SyncDirectory(Root);
    }

    private bool IsOurLink(string name) => new FileInfo(Path.Join(Root, name)).LinkTarget == $"{CurrentName}/{name}";
}
