using System.Globalization;
using System.Runtime.Versioning;
using System.Security.Cryptography;
using Google.Protobuf;
using Microsoft.Win32.SafeHandles;
using Regatta.Cli.Running;
using Regatta.Platform;
using Regatta.Storage;
using Regatta.Storage.Files;

namespace Regatta.Cli.Files;

/// <summary>A directory whose files are all replaced in one atomic, crash-safe step. One process owns it. Not thread-safe.</summary>
/// <remarks>
/// The layout follows kubelet's AtomicWriter, because programs rely on the file names and inotify events of a Kubernetes ConfigMap volume.
/// Each version of the files is stored in a snapshot directory named <c>..TIME</c>. The link <c>..data</c> points to the current snapshot,
/// and each top-level <c>NAME</c> is a link to <c>..data/NAME</c>. An update replaces <c>..data</c> and then deletes the old snapshot.
/// Snapshots never share files, because programs that watch a file detect an update by its deletion.
/// </remarks>
[UnsupportedOSPlatform("windows")]
internal sealed class SyncedDirectory : IDisposable
{
    public const string DataName = "..data";

    /// <summary>
    /// The name of the subdirectory that holds the lock file and each snapshot's <see cref="SyncState"/> file. These are stored separately
    /// so that a snapshot contains only the synced files.
    /// </summary>
    private const string StateName = "..regatta";

    private const string LockName = "..lock";
    private const string NewLinkName = "..data_tmp";

    /// <summary>
    /// The maximum number of files to fsync individually. For more files, syncing the whole file system is faster, even though that also
    /// flushes other programs' data.
    /// </summary>
    private const int MostSingleSyncs = 100;

    private readonly TimeProvider _clock;
    private readonly SafeFileHandle _lock;

    /// <summary>Creates the directory if necessary, and locks it for this process.</summary>
    /// <exception cref="CommandException">
    /// The directory has never been synced and already contains files, or another process has locked it.
    /// </exception>
    public SyncedDirectory(string root, SyncModes modes, TimeProvider clock)
    {
        (Root, Modes, _clock) = (Path.GetFullPath(root), modes, clock);
        DurableFile.CreateDirectory(Root);
        if (!IsAt(Root) && NamesIn(Root).FirstOrDefault(static name => name is not ("lost+found" or ['.', not '.', ..])) is { } other)
        {
            throw CommandException.Usage(
                $"{root} already contains other files, such as {FileTree.Printable(other)}", "sync into a new or empty directory");
        }

        CreateReadableDirectory(States);
        try
        {
            _lock = File.OpenHandle(Path.Join(States, LockName), FileMode.OpenOrCreate, FileAccess.Write, FileShare.None);
        }
        catch (IOException e)
        {
            throw new CommandException(
                ExitCode.Failed, $"cannot lock {root}: {e.Message}",
                "only one `regatta sync` can use a directory at a time; check whether another is running");
        }
    }

    public string Root { get; }

    public SyncModes Modes { get; }

    private string States => Path.Join(Root, StateName);

    /// <summary>The name of the snapshot directory that the <c>..data</c> link points to, or null if nothing has been synced yet.</summary>
    private string? Current => new FileInfo(Path.Join(Root, DataName)).LinkTarget;

    public static bool IsAt(string root) => Directory.Exists(Path.Join(root, StateName));

    public SyncState? LoadState() => Current is { } snapshot ? SyncState.Load(Path.Join(States, snapshot), Root) : null;

    public void SaveState(SyncState state) => state.Save(Path.Join(States, Current));

    /// <summary>Atomically replaces the directory's files and sync state, unless the files are unchanged.</summary>
    /// <param name="files">The file contents, indexed by their paths from <see cref="KeyPaths"/>.</param>
    /// <returns>True if the files were replaced.</returns>
    public bool Publish(Dictionary<string, ByteString> files, SyncState state, CancellationToken token)
    {
        string[] unlinked = [.. files.Keys.Select(static path => path.Split('/', 2)[0]).Distinct().Where(name => !IsOurLink(name))];
        if (unlinked.Select(name => Path.Join(Root, name)).FirstOrDefault(Path.Exists) is { } foreign)
        {
            throw new CommandException(
                ExitCode.Failed, $"cannot write {FileTree.Printable(foreign)}: the path already exists "
                    + "and was not created by `regatta sync`", "move the existing file or directory elsewhere");
        }

        bool differs = unlinked.Length > 0 || Current is not { } current || !Holds(Path.Join(Root, current), files);
        try
        {
            if (differs)
                SwitchTo(Stage(files, state, token), unlinked);
        }
        catch (Exception e) when (e is not SyncFailedException)
        {
            RemoveUnused();
            throw;
        }

        RemoveUnused();
        return differs;
    }

    /// <summary>
    /// Deletes dangling links and the subdirectories that hold old versions of the files. A program that scans the directory recursively
    /// would otherwise load them.
    /// </summary>
    public void RemoveUnused()
    {
        string? current = Current;
        string[] names = NamesIn(Root);
        // Fsync the ..data symlink first, or after a power loss it could point to a snapshot that is deleted below. An earlier process may
        // have been killed between updating the link and syncing it.
        if (names.Any(IsUnused))
            DurableFile.SyncDirectory(Root);
        foreach (string link in names.Where(name => name == NewLinkName || (IsOurLink(name) && !HasFile(name))))
            File.Delete(Path.Join(Root, link));
        foreach (string state in NamesIn(States).Where(IsUnused))
            File.Delete(Path.Join(States, state));
        foreach (string snapshot in names.Where(IsUnused))
            Directory.Delete(Path.Join(Root, snapshot), recursive: true);

        bool HasFile(string name) => Path.Exists(Path.Join(Root, DataName, name));

        bool IsUnused(string name) => name is ['.', '.', >= '0' and <= '9', ..] && name != current;
    }

    public void Dispose() => _lock.Dispose();

    private static string[] NamesIn(string directory) =>
        [.. new DirectoryInfo(directory).EnumerateFileSystemInfos().Select(static entry => entry.Name)];

    /// <summary>Creates a world-readable directory. Keeps an inherited setgid bit, which determines the group of new files.</summary>
    private static void CreateReadableDirectory(string path)
    {
        DirectoryInfo directory = Directory.CreateDirectory(path);
        if (!directory.UnixFileMode.HasFlag(SyncModes.OfDirectories))
            directory.UnixFileMode |= SyncModes.OfDirectories;
    }

    /// <summary>
    /// Whether a snapshot directory contains exactly the given files, with the expected permissions. Reads the files from disk, so that
    /// local edits are detected.
    /// </summary>
    private bool Holds(string snapshot, Dictionary<string, ByteString> files)
    {
        EnumerationOptions options = new() { RecurseSubdirectories = true, AttributesToSkip = FileAttributes.ReparsePoint };
        string[] present = Directory.Exists(snapshot) ? Directory.GetFiles(snapshot, "*", options) : [];
        return present.Length == files.Count && present.All(file => Path.GetRelativePath(snapshot, file) is var path
            && files.TryGetValue(path, out ByteString? value)
            && File.GetUnixFileMode(file) == Modes.Of(path)
            && value.Span.SequenceEqual(File.ReadAllBytes(file)));
    }

    /// <summary>
    /// Writes the files to a new snapshot directory, fsyncs them and saves the sync state. Does not make the snapshot current.
    /// </summary>
    /// <returns>The name of the new snapshot directory.</returns>
    private string Stage(Dictionary<string, ByteString> files, SyncState state, CancellationToken token)
    {
        string name = string.Create(
            CultureInfo.InvariantCulture, $"..{_clock.GetUtcNow():yyyy_MM_dd_HH_mm_ss}.{RandomNumberGenerator.GetInt32(int.MaxValue)}");
        string[] folders = [.. files.Keys.SelectMany(KeyPaths.Folders).Distinct().Prepend("").Select(path => Path.Join(Root, name, path))];
        Array.ForEach(folders, CreateReadableDirectory);
        foreach ((string path, ByteString value) in files)
        {
            token.ThrowIfCancellationRequested();
            UnixFileMode mode = Modes.Of(path);
            using FileStream file = new(
                Path.Join(Root, name, path),
                new FileStreamOptions { Mode = FileMode.CreateNew, Access = FileAccess.Write, BufferSize = 0, UnixCreateMode = mode });
            // Set the mode again, because the umask might have cleared some permission bits when the file was created.
            File.SetUnixFileMode(file.SafeFileHandle, mode);
            file.Write(value.Span);
        }

        if (files.Count <= MostSingleSyncs || !FileSystem.TrySyncAll(Root))
        {
            foreach (string path in files.Keys.Select(path => Path.Join(Root, name, path)))
            {
                token.ThrowIfCancellationRequested();
                using SafeFileHandle file = File.OpenHandle(path);
                DurableFile.Sync(file, path);
            }

            Array.ForEach(folders, DurableFile.SyncDirectory);
        }

        state.Save(Path.Join(States, name));
        return name;
    }

    private void SwitchTo(string snapshot, string[] newNames)
    {
        // Each file is a symlink that resolves through "..data", the symlink to the current snapshot. Create the links for new files before
        // switching "..data", so that a crash cannot leave some of them missing. Until the switch, the new links dangle and look like
        // missing files.
        foreach (string name in newNames)
            File.CreateSymbolicLink(Path.Join(Root, name), TargetOf(name));
        DurableFile.SyncDirectory(Root);
        ReplaceLink(DataName, snapshot);
        // The links created above no longer dangle. Replace each with an identical link, so that file watchers get another event and can
        // now read the file.
        foreach (string name in newNames)
            ReplaceLink(name, TargetOf(name));
        DurableFile.SyncDirectory(Root);
    }

    private void ReplaceLink(string name, string target)
    {
        string link = Path.Join(Root, NewLinkName);
        File.CreateSymbolicLink(link, target);
        FileSystem.Replace(link, Path.Join(Root, name));
    }

    private static string TargetOf(string name) => $"{DataName}/{name}";

    private bool IsOurLink(string name) => new FileInfo(Path.Join(Root, name)).LinkTarget == TargetOf(name);
}
