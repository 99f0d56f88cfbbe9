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
    public const string DataLinkName = ProjectedVolume.DataLinkName;

    /// <summary>
    /// Holds the lock file and each snapshot's <see cref="SyncState"/>, so that a snapshot contains only the synced files.
    /// </summary>
    private const string StateDirectoryName = "..regatta";

    /// <summary>A directory that has files but lacks this mark keeps the mode 644, on which its readers may depend.</summary>
    private const string PrivateMarkName = "..private";

    private const string LockFileName = "..lock";
    private const string CandidateName = "..candidate";
    private const string TempLinkName = "..data_tmp";

    /// <summary>For more files, syncing the whole file system is faster, even though that also flushes other programs' data.</summary>
    private const int MaxIndividualFsyncs = 100;

    private readonly TimeProvider _clock;
    private readonly SafeFileHandle _lockFileHandle;
    private readonly UnixFileMode _defaultMode;

    /// <summary>Creates the directory if necessary, and locks it for this process.</summary>
    /// <exception cref="CommandException">
    /// The directory has never been synced and already contains files, or another process has locked it.
    /// </exception>
    public SyncedDirectory(string root, SyncFileModes modes, TimeProvider clock)
    {
        (Root, FileModes, _clock) = (Path.GetFullPath(root), modes, clock);
        DurableFile.CreateDirectory(Root);
        if (!IsManagedBySync(Root)
            && ListNames(Root).FirstOrDefault(static name => name is not ("lost+found" or ['.', not '.', ..])) is { } unmanagedName)
        {
            throw CommandException.UsageError(
                $"{root} already contains other files, such as {KeyFileTree.EscapeForDisplay(unmanagedName)}",
                "sync into a new or empty directory");
        }

        CreateReadableDirectory(StateDirectory);
        try
        {
            _lockFileHandle = File.OpenHandle(LockFile, FileMode.OpenOrCreate, FileAccess.Write, FileShare.None);
        }
        catch (IOException e)
        {
            throw new CommandException(
                ExitCode.Failed, $"cannot lock {root}: {e.Message}",
                "only one `regatta sync` can use a directory at a time; check whether another is running");
        }

        string privateMark = Path.Join(StateDirectory, PrivateMarkName);
        if (CurrentSnapshotName is null)
            DurableFile.Replace(privateMark, []);
        _defaultMode = File.Exists(privateMark) ? SyncFileModes.GroupReadable : SyncFileModes.WorldReadable;
    }

    public string Root { get; }

    public SyncFileModes FileModes { get; }

    private string StateDirectory => Path.Join(Root, StateDirectoryName);

    private string LockFile => Path.Join(StateDirectory, LockFileName);

    // Not at the top level, where programs watch for changes.
    private string CandidateDirectory => Path.Join(StateDirectory, CandidateName);

    /// <summary>The name of the snapshot directory that the <c>..data</c> link points to, or null if nothing has been synced yet.</summary>
    private string? CurrentSnapshotName => new FileInfo(Path.Join(Root, DataLinkName)).LinkTarget;

    private static bool IsManagedBySync(string root) => Directory.Exists(Path.Join(root, StateDirectoryName));

    /// <exception cref="CommandException">The directory was deleted or replaced, or its state is damaged. A retry cannot help.</exception>
    public void ThrowIfLost()
    {
        // Nothing writes to the lock file, so its time identifies it. Another process may have created and locked a new one.
        if (File.GetLastWriteTimeUtc(LockFile) != File.GetLastWriteTimeUtc(_lockFileHandle))
        {
            throw new CommandException(
                ExitCode.Failed, $"{StateDirectory} was deleted or replaced while sync was running",
                $"empty the directory {Root}, and run `regatta sync` again");
        }

        _ = LoadState();
    }

    /// <summary>An operator creates this file to let a deployment replace the files of an unrelated one.</summary>
    public string GetAcceptanceFile(Guid deployment) => Path.Join(StateDirectory, $"accept-{deployment:N}");

    public SyncState? LoadState() => CurrentSnapshotName is { } snapshot ? SyncState.Load(Path.Join(StateDirectory, snapshot), Root) : null;

    public void SaveState(SyncState state) => state.Save(Path.Join(StateDirectory, CurrentSnapshotName));

    /// <summary>Whether these are the current files.</summary>
    public bool Matches(Dictionary<string, ByteString> files) =>
        CurrentSnapshotName is { } current && SnapshotMatches(Path.Join(Root, current), files);

    /// <summary>Reads the current files. There must be a current snapshot.</summary>
    public Dictionary<string, ByteString> ReadFiles()
    {
        string snapshot = Path.Join(Root, CurrentSnapshotName);
        return ListFiles(snapshot)
            .ToDictionary(file => Path.GetRelativePath(snapshot, file), static file => ByteString.CopyFrom(File.ReadAllBytes(file)));
    }

    /// <summary>Calls <paramref name="inspect"/> with a temporary copy of the files, so that nothing it writes can go live.</summary>
    public async Task<T> InspectAsync<T>(Dictionary<string, ByteString> files, Func<string, Task<T>> inspect, CancellationToken token)
    {
        try
        {
            WriteFiles(CandidateDirectory, files, token);
            return await inspect(CandidateDirectory);
        }
        finally
        {
            RemoveCandidate();
        }
    }

    /// <summary>Atomically replaces the directory's files and sync state, unless the files are unchanged.</summary>
    /// <param name="files">The file contents, indexed by their paths from <see cref="KeyFilePathMapper"/>.</param>
    /// <returns>True if the files were replaced.</returns>
    public bool ReplaceFilesAtomically(Dictionary<string, ByteString> files, SyncState state, CancellationToken token)
    {
        string[] newNames = [.. files.Keys.Select(static path => path.Split('/', 2)[0]).Distinct().Where(name => !IsManagedLink(name))];
        if (newNames.Select(name => Path.Join(Root, name)).FirstOrDefault(Path.Exists) is { } unmanagedPath)
        {
            throw new CommandException(
                ExitCode.Failed, $"cannot write {KeyFileTree.EscapeForDisplay(unmanagedPath)}: the path already exists "
                    + "and was not created by `regatta sync`", "move the existing file or directory elsewhere");
        }

        bool hasChanged = newNames.Length > 0 || !Matches(files);
        try
        {
            if (hasChanged)
                SwitchLinksToSnapshot(WriteSnapshot(files, state, token), newNames);
        }
        catch (Exception e) when (e is not SyncFailedException)
        {
            RemoveOldSnapshotsAndLinks();
            throw;
        }

        RemoveOldSnapshotsAndLinks();
        return hasChanged;
    }

    /// <summary>
    /// Deletes dangling links and the subdirectories that hold old versions of the files. A program that scans the directory recursively
    /// would otherwise load them.
    /// </summary>
    public void RemoveOldSnapshotsAndLinks()
    {
        RemoveCandidate();
        string? current = CurrentSnapshotName;
        string[] names = ListNames(Root);
        // Fsync the ..data symlink first, or after a power loss it could point to a snapshot that is deleted below. An earlier process may
        // have been killed between updating the link and syncing it.
        if (names.Any(IsUnused))
            DurableFile.SyncDirectory(Root);
        foreach (string link in names.Where(name => name == TempLinkName || (IsManagedLink(name) && !HasFile(name))))
            File.Delete(Path.Join(Root, link));
        foreach (string state in ListNames(StateDirectory).Where(IsUnused))
            File.Delete(Path.Join(StateDirectory, state));
        foreach (string snapshot in names.Where(IsUnused))
            Directory.Delete(Path.Join(Root, snapshot), recursive: true);

        bool HasFile(string name) => Path.Exists(Path.Join(Root, DataLinkName, name));

        bool IsUnused(string name) => name is ['.', '.', >= '0' and <= '9', ..] && name != current;
    }

    public void Dispose() => _lockFileHandle.Dispose();

    private static string[] ListNames(string directory) =>
        [.. new DirectoryInfo(directory).EnumerateFileSystemInfos().Select(static entry => entry.Name)];

    private static string[] ListFiles(string snapshot)
    {
        EnumerationOptions options = new() { RecurseSubdirectories = true, AttributesToSkip = FileAttributes.ReparsePoint };
        return Directory.Exists(snapshot) ? Directory.GetFiles(snapshot, "*", options) : [];
    }

    /// <summary>Creates a world-readable directory. Keeps an inherited setgid bit, which determines the group of new files.</summary>
    private static void CreateReadableDirectory(string path)
    {
        DirectoryInfo directory = Directory.CreateDirectory(path);
        if (!directory.UnixFileMode.HasFlag(SyncFileModes.DirectoryMode))
            directory.UnixFileMode |= SyncFileModes.DirectoryMode;
    }

    /// <summary>
    /// Whether a snapshot directory contains exactly the given files, with the expected permissions. Reads the files from disk, so that
    /// local edits are detected.
    /// </summary>
    private bool SnapshotMatches(string snapshot, Dictionary<string, ByteString> files)
    {
        string[] existingFiles = ListFiles(snapshot);
        return existingFiles.Length == files.Count && existingFiles.All(FileMatches);

        bool FileMatches(string file)
        {
            string path = Path.GetRelativePath(snapshot, file);
            if (!files.TryGetValue(path, out ByteString? value))
                return false;
            return File.GetUnixFileMode(file) == GetMode(path) && value.Span.SequenceEqual(File.ReadAllBytes(file));
        }
    }

    /// <summary>
    /// Writes the files to a new snapshot directory, fsyncs them and saves the sync state. Does not make the snapshot current.
    /// </summary>
    /// <returns>The name of the new snapshot directory.</returns>
    private string WriteSnapshot(Dictionary<string, ByteString> files, SyncState state, CancellationToken token)
    {
        string name = string.Create(
            CultureInfo.InvariantCulture, $"..{_clock.GetUtcNow():yyyy_MM_dd_HH_mm_ss}.{RandomNumberGenerator.GetInt32(int.MaxValue)}");
        string[] folders = WriteFiles(Path.Join(Root, name), files, token);
        if (files.Count <= MaxIndividualFsyncs || !FileSystem.TrySyncFileSystem(Root))
        {
            foreach (string path in files.Keys.Select(path => Path.Join(Root, name, path)))
            {
                token.ThrowIfCancellationRequested();
                using SafeFileHandle file = File.OpenHandle(path);
                DurableFile.Sync(file, path);
            }

            Array.ForEach(folders, DurableFile.SyncDirectory);
        }

        state.Save(Path.Join(StateDirectory, name));
        return name;
    }

    /// <returns>The directories that it has created.</returns>
    private string[] WriteFiles(string directory, Dictionary<string, ByteString> files, CancellationToken token)
    {
        string[] folders =
            [.. files.Keys.SelectMany(KeyFilePathMapper.GetParents).Distinct().Prepend("").Select(path => Path.Join(directory, path))];
        Array.ForEach(folders, CreateReadableDirectory);
        foreach ((string path, ByteString value) in files)
        {
            token.ThrowIfCancellationRequested();
            UnixFileMode mode = GetMode(path);
            using FileStream file = new(
                Path.Join(directory, path),
                new FileStreamOptions { Mode = FileMode.CreateNew, Access = FileAccess.Write, BufferSize = 0, UnixCreateMode = mode });
            // Set the mode again, because the umask might have cleared some permission bits when the file was created.
            File.SetUnixFileMode(file.SafeFileHandle, mode);
            file.Write(value.Span);
        }

        return folders;
    }

    private UnixFileMode GetMode(string path) => FileModes.FindMode(path) ?? _defaultMode;

    private void RemoveCandidate()
    {
        if (Directory.Exists(CandidateDirectory))
            Directory.Delete(CandidateDirectory, recursive: true);
    }

    private void SwitchLinksToSnapshot(string snapshot, string[] newNames)
    {
        // Each file is a symlink that resolves through "..data", the symlink to the current snapshot. Create the links for new files before
        // switching "..data", so that a crash cannot leave some of them missing. Until the switch, the new links dangle and look like
        // missing files.
        foreach (string name in newNames)
            File.CreateSymbolicLink(Path.Join(Root, name), GetLinkTarget(name));
        DurableFile.SyncDirectory(Root);
        ReplaceLink(DataLinkName, snapshot);
        // The links created above no longer dangle. Replace each with an identical link, so that file watchers get another event and can
        // now read the file.
        foreach (string name in newNames)
            ReplaceLink(name, GetLinkTarget(name));
        DurableFile.SyncDirectory(Root);
    }

    private void ReplaceLink(string name, string target)
    {
        string link = Path.Join(Root, TempLinkName);
        File.CreateSymbolicLink(link, target);
        FileSystem.Replace(link, Path.Join(Root, name));
    }

    private static string GetLinkTarget(string name) => $"{DataLinkName}/{name}";

    private bool IsManagedLink(string name) => new FileInfo(Path.Join(Root, name)).LinkTarget == GetLinkTarget(name);
}
