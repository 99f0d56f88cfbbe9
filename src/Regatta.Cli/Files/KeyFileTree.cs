using System.Text;
using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Platform;

namespace Regatta.Cli.Files;

/// <summary>The files under a directory, read as keys and values. A link is read as a copy of its target.</summary>
internal sealed class KeyFileTree
{
    /// <summary>Limits the total size read, so that naming the wrong directory cannot exhaust memory.</summary>
    private const long MaxTotalBytes = 1 << 30;

    /// <summary>
    /// Each file or directory counts as this many extra bytes, even if it is empty, so the size limit also caps the number of entries.
    /// The cap is needed because symbolic links can cause one directory to be read many times.
    /// </summary>
    private const int EntryOverheadBytes = 1 << 10;

    private const string IgnoreHint = $"or list it in {IgnoreFile.OwnName}";

    private readonly string _root;
    private readonly string _resolvedRootPath;
    private readonly IgnoreRules _rules;
    private readonly Dictionary<ByteString, string> _pathsByKey = [];
    private readonly HashSet<string> _listedPaths = [];

    /// <summary>The relative paths that the tree's symbolic links point to. An export refuses to update them.</summary>
    private readonly HashSet<string> _symlinkTargets = [];

    /// <summary>The directory being read and its ancestors. Used to detect symbolic link loops.</summary>
    private readonly HashSet<string> _directoriesBeingRead = [];
    private long _totalBytes;

    private KeyFileTree(string root) => (_root, _resolvedRootPath, _rules) = (root, RealPath.Resolve(root) ?? root, new IgnoreRules(root));

    public Dictionary<ByteString, ByteString> ContentsByKey { get; } = [];

    public List<string> IgnoredPaths { get; } = [];

    /// <summary>A missing directory is treated as empty.</summary>
    /// <exception cref="CommandException">A file cannot be stored as a key, for example because its name is not valid UTF-8.</exception>
    public static KeyFileTree Read(string root, CancellationToken token)
    {
        KeyFileTree tree = new(root);
        if (Directory.Exists(root))
            tree.AddDirectory("", "", token);
        return tree;
    }

    /// <summary>Escapes a path for printing, because file names can contain terminal escape sequences.</summary>
    public static string EscapeForDisplay(string path) => ByteEscaping.Escape(Encoding.UTF8.GetBytes(path));

    /// <summary>
    /// Whether the ignore rules match the path that the key would be written to. False for keys that were read from this tree.
    /// </summary>
    public bool IsIgnored(ByteString key) =>
        !ContentsByKey.ContainsKey(key) && KeyFilePathMapper.MapToPaths([key]).TryGetValue(key, out string? path)
        && _rules.IsIgnored(path, isDirectory: false);

    /// <summary>Returns the files to write for changes of keys. A null value deletes the file.</summary>
    /// <param name="layout">Maps each key to the relative path of its file.</param>
    /// <exception cref="CommandException">
    /// A path to be written is blocked by a symbolic link, an ignored file, or a file that has no key in the table and is not being
    /// deleted.
    /// </exception>
    public Dictionary<ByteString, ByteString?> PlanWrites(IReadOnlyList<KeyDiff> changes, Dictionary<ByteString, string> layout)
    {
        HashSet<string> folders = [.. layout.Values.SelectMany(KeyFilePathMapper.GetParents)];
        HashSet<string> files = [.. layout.Values];
        if (IgnoredPaths.Find(path => folders.Contains(path) || KeyFilePathMapper.GetParents(path).Append(path).Any(files.Contains))
            is { } blockingPath)
            throw PathError(blockingPath, "matches an ignore rule, but the export needs to write to its path", "move or rename it");
        Dictionary<ByteString, ByteString?> writes = changes.ToDictionary(static change => change.Key, static change => change.NewValue);
        foreach ((ByteString key, string path) in _pathsByKey)
        {
            if (writes.ContainsKey(key) || !(folders.Contains(path) || KeyFilePathMapper.GetParents(path).Any(files.Contains)))
                continue;
            // The value is unchanged, but the file must move: the new layout needs a directory where there is now a file, or the reverse.
            if (!layout.ContainsKey(key))
                throw PathError(path, "is in the way of an exported file, and matches no key in the table", "delete it, or add --prune");
            writes[key] = ContentsByKey[key];
        }

        ThrowOnSymlinks(writes.Keys.Select(key => layout.GetValueOrDefault(key) ?? _pathsByKey[key]));
        return writes;
    }

    /// <summary>Writes and deletes the files of <see cref="PlanWrites"/>, one at a time.</summary>
    public void ApplyWrites(Dictionary<ByteString, ByteString?> writes, Dictionary<ByteString, string> layout)
    {
        // A link can have appeared while the operator read the plan.
        ThrowOnSymlinks(writes.Keys.Select(key => layout.GetValueOrDefault(key) ?? _pathsByKey[key]));
        foreach (ByteString key in writes.Keys)
        {
            if (_pathsByKey.TryGetValue(key, out string? path) && path != layout.GetValueOrDefault(key))
                Delete(path);
        }

        foreach ((ByteString key, ByteString? value) in writes)
        {
            if (value is not null)
                WriteFile(layout[key], value, exists: layout[key] == _pathsByKey.GetValueOrDefault(key));
        }
    }

    /// <param name="folder">The path relative to the root. It is empty or ends with a slash.</param>
    /// <param name="realFolder">The same folder with its links resolved.</param>
    private void AddDirectory(string folder, string realFolder, CancellationToken token)
    {
        if (!_directoriesBeingRead.Add(realFolder))
            throw PathError(folder[..^1], "leads back to a directory that contains it", $"remove the link, {IgnoreHint}");
        foreach (FileSystemInfo entry in new DirectoryInfo(Path.Join(_resolvedRootPath, realFolder)).GetFileSystemInfos())
        {
            token.ThrowIfCancellationRequested();
            CountTowardSizeLimit(EntryOverheadBytes);
            (string path, string realPath, bool isDirectory) = (folder + entry.Name, realFolder + entry.Name, entry is DirectoryInfo);
            if (IgnoreFile.IsMisnamed(_resolvedRootPath, realFolder, entry.Name))
                throw PathError(path, "is not read, so its rules would have no effect", $"rename it to {IgnoreFile.OwnName}");
            if (_rules.IsIgnored(path, isDirectory) || (realPath != path && _rules.IsIgnored(realPath, isDirectory)))
            {
                IgnoredPaths.Add(path);
                continue;
            }

            if (entry.Name.Contains('\uFFFD', StringComparison.Ordinal))
                throw PathError(path, "has a name that is not UTF-8", "rename it, writing each invalid byte in hex as %NN");
            if (entry.LinkTarget is not null)
                realPath = ResolveLink(entry, path);
            if (isDirectory)
                AddDirectory(path + "/", realPath.Length > 0 ? realPath + "/" : "", token);
            else
                AddFile(new FileInfo(Path.Join(_resolvedRootPath, realPath)), path);
        }

        _directoriesBeingRead.Remove(realFolder);
    }

    /// <summary>
    /// Resolves a symbolic link, and rejects targets that are ignored or outside the tree. Otherwise, a malicious pull request could add a
    /// link that makes a CI job upload any file on its machine.
    /// </summary>
    /// <returns>The relative path of the final target.</returns>
    private string ResolveLink(FileSystemInfo link, string path)
    {
        const string Hint = $"replace the link with a copy, {IgnoreHint}";
        string fullPath = RealPath.Resolve(link.FullName) ?? throw PathError(path, "is a broken symbolic link", $"delete it, {IgnoreHint}");
        if (fullPath == _resolvedRootPath)
            return "";
        string rootPrefix = Path.EndsInDirectorySeparator(_resolvedRootPath)
            ? _resolvedRootPath
            : _resolvedRootPath + Path.DirectorySeparatorChar;
        if (!fullPath.StartsWith(rootPrefix, StringComparison.Ordinal))
            throw PathError(path, "is a symbolic link that points outside the directory", Hint);
        string target = fullPath[rootPrefix.Length..].Replace(Path.DirectorySeparatorChar, '/');
        if (_rules.IsIgnored(target, link is DirectoryInfo) || !KeyFilePathMapper.GetParents(target).Prepend(target).All(HasExactSpelling))
            throw PathError(path, $"is a symbolic link to {EscapeForDisplay(target)}, which is ignored", Hint);
        _symlinkTargets.Add(target);
        return target;
    }

    /// <summary>
    /// Whether the path is spelled exactly as in its directory listing. The file system may accept other spellings, such as .ENV for .env,
    /// which would bypass the ignore rules.
    /// </summary>
    private bool HasExactSpelling(string path)
    {
        string fullPath = Path.GetFullPath(path, _resolvedRootPath);
        if (!_listedPaths.Contains(fullPath))
            _listedPaths.UnionWith(Directory.EnumerateFileSystemEntries(Path.GetDirectoryName(fullPath)!));
        return _listedPaths.Contains(fullPath);
    }

    private void AddFile(FileInfo file, string path)
    {
        if (FileSystem.IsSpecial(file.FullName))
            throw PathError(path, "is not a regular file", $"move it out of the directory, {IgnoreHint}");
        CountTowardSizeLimit(file.Length);
        ByteString key = KeyFilePathMapper.ToKey(path);
        if (!KeyFilePathMapper.IsPathOf(key, path))
            throw PathError(
                path,
                $"has a name that cannot be preserved: sync and export would name the file "
                    + $"{EscapeForDisplay(KeyFilePathMapper.ToPath(key.Span))}", $"rename it, {IgnoreHint}");
        _pathsByKey.Add(key, path);
        ContentsByKey[key] = UnsafeByteOperations.UnsafeWrap(File.ReadAllBytes(file.FullName));
    }

    private void CountTowardSizeLimit(long bytes)
    {
        if ((_totalBytes += bytes) > MaxTotalBytes)
            throw CommandException.UsageError(
                $"directory {_root} is too large: it contains more than {MaxTotalBytes >> 30} GiB",
                "check the path, or use a subdirectory");
    }

    /// <summary>Refuses to write to a symbolic link or a link's target, because that would also change another key's file.</summary>
    private void ThrowOnSymlinks(IEnumerable<string> paths)
    {
        foreach (string path in paths.SelectMany(static file => KeyFilePathMapper.GetParents(file).Prepend(file)).Distinct())
        {
            if (_symlinkTargets.Contains(path))
                throw PathError(path, "cannot be updated, because a symbolic link points to it", "delete the link, and export again");
            if (new FileInfo(Path.Join(_root, path)).LinkTarget is not null)
                throw PathError(path, "cannot be updated, because it is a symbolic link", "delete the link, and export again");
        }
    }

    private void Delete(string path)
    {
        File.Delete(Path.Join(_root, path));
        foreach (string folder in KeyFilePathMapper.GetParents(path).Select(folder => Path.Join(_root, folder)))
        {
            if (Directory.EnumerateFileSystemEntries(folder).Any())
                return;
            Directory.Delete(folder);
        }
    }

    private void WriteFile(string path, ByteString value, bool exists)
    {
        string fullPath = Path.Join(_root, path);
        // Remove a directory that is in the file's way. This throws unless the directory is empty.
        if (Directory.Exists(fullPath))
            Directory.Delete(fullPath);
        Directory.CreateDirectory(Path.GetDirectoryName(fullPath)!);
        // CreateNew fails instead of overwriting if two keys map to one file, such as `a` and `A` on a case-insensitive file system.
        using FileStream file = FileModes.OpenPrivate(fullPath, exists ? FileMode.Create : FileMode.CreateNew, FileShare.Read);
        file.Write(value.Span);
    }

    private CommandException PathError(string path, string problem, string hint) =>
        CommandException.UsageError($"{EscapeForDisplay(Path.Join(_root, path))} {problem}", hint);
}
