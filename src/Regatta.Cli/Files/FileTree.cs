using System.Text;
using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Platform;

namespace Regatta.Cli.Files;

/// <summary>The files under a directory, read as keys and values. A link is read as a copy of its target.</summary>
internal sealed class FileTree
{
    /// <summary>Limits the total size read, so that naming the wrong directory cannot exhaust memory.</summary>
    private const long MaxBytes = 1 << 30;

    /// <summary>
    /// Each file or directory counts as this many extra bytes, even if it is empty, so the size limit also caps the number of entries.
    /// The cap is needed because symbolic links can cause one directory to be read many times.
    /// </summary>
    private const int EntryBytes = 1 << 10;

    private const string OrIgnore = $"or list it in {IgnoreRules.FileName}";

    private readonly string _root;
    private readonly string _realRoot;
    private readonly IgnoreRules _rules;
    private readonly Dictionary<ByteString, string> _paths = [];
    private readonly HashSet<string> _listed = [];

    /// <summary>The relative paths that the tree's symbolic links point to. An export refuses to update them.</summary>
    private readonly HashSet<string> _targets = [];

    /// <summary>The directory being read and its ancestors. Used to detect symbolic link loops.</summary>
    private readonly HashSet<string> _open = [];
    private long _bytes;

    private FileTree(string root) => (_root, _realRoot, _rules) = (root, RealPath.Of(root) ?? root, new IgnoreRules(root));

    public Dictionary<ByteString, ByteString> Values { get; } = [];

    /// <summary>The relative paths of the files and directories that the ignore rules excluded.</summary>
    public List<string> Ignored { get; } = [];

    /// <summary>Reads all files under a directory. A missing directory is treated as empty.</summary>
    /// <exception cref="CommandException">A file cannot be stored as a key, for example because its name is not valid UTF-8.</exception>
    public static FileTree Read(string root, CancellationToken token)
    {
        FileTree tree = new(root);
        if (Directory.Exists(root))
            tree.AddDirectory("", "", token);
        return tree;
    }

    /// <summary>Escapes a path for printing, because file names can contain terminal escape sequences.</summary>
    public static string Printable(string path) => EscapedText.Of(Encoding.UTF8.GetBytes(path));

    /// <summary>
    /// Whether the ignore rules match the path that the key would be written to. False for keys that were read from this tree.
    /// </summary>
    public bool Ignores(ByteString key) =>
        !Values.ContainsKey(key) && KeyPaths.Layout([key]).TryGetValue(key, out string? path) && _rules.Ignores(path, isDirectory: false);

    /// <summary>Applies changes of keys to the directory by writing and deleting their files, one at a time.</summary>
    /// <param name="layout">Maps each key to the relative path of its file.</param>
    /// <exception cref="CommandException">
    /// A path to be written is blocked by a symbolic link, an ignored file, or a file that has no key in the table and is not being
    /// deleted. Nothing was changed.
    /// </exception>
    public void Write(IReadOnlyList<Change> changes, Dictionary<ByteString, string> layout)
    {
        HashSet<string> folders = [.. layout.Values.SelectMany(KeyPaths.Folders)];
        HashSet<string> files = [.. layout.Values];
        if (Ignored.Find(path => folders.Contains(path) || KeyPaths.Folders(path).Append(path).Any(files.Contains)) is { } obstacle)
            throw Refused(obstacle, "matches an ignore rule, but the export needs to write to its path", "move or rename it");
        Dictionary<ByteString, ByteString?> writes = changes.ToDictionary(static change => change.Key, static change => change.New);
        foreach ((ByteString key, string path) in _paths)
        {
            if (writes.ContainsKey(key) || !(folders.Contains(path) || KeyPaths.Folders(path).Any(files.Contains)))
                continue;
            // The value is unchanged, but the file must move: the new layout needs a directory where there is now a file, or the reverse.
            writes[key] = layout.ContainsKey(key)
                ? Values[key]
                : throw Refused(path, "is in the way of an exported file, and matches no key in the table", "delete it, or add --prune");
        }

        ThrowOnLinks(writes.Keys.Select(key => layout.GetValueOrDefault(key) ?? _paths[key]));
        foreach (ByteString key in writes.Keys)
        {
            if (_paths.TryGetValue(key, out string? path) && path != layout.GetValueOrDefault(key))
                Delete(path);
        }

        foreach ((ByteString key, ByteString? value) in writes)
        {
            if (value is not null)
                WriteFile(layout[key], value, exists: layout[key] == _paths.GetValueOrDefault(key));
        }
    }

    /// <param name="folder">The path relative to the root. It is empty or ends with a slash.</param>
    /// <param name="realFolder">The same folder with its links resolved.</param>
    private void AddDirectory(string folder, string realFolder, CancellationToken token)
    {
        if (!_open.Add(realFolder))
            throw Refused(folder[..^1], "leads back to a directory that contains it", $"remove the link, {OrIgnore}");
        foreach (FileSystemInfo entry in new DirectoryInfo(Path.Join(_realRoot, realFolder)).GetFileSystemInfos())
        {
            token.ThrowIfCancellationRequested();
            Count(EntryBytes);
            (string path, string real, bool isDirectory) = (folder + entry.Name, realFolder + entry.Name, entry is DirectoryInfo);
            if (_rules.Ignores(path, isDirectory) || (real != path && _rules.Ignores(real, isDirectory)))
            {
                Ignored.Add(path);
                continue;
            }

            if (entry.Name.Contains('\uFFFD', StringComparison.Ordinal))
                throw Refused(path, "has a name that is not UTF-8", "rename it, writing each invalid byte in hex as %NN");
            if (entry.LinkTarget is not null)
                real = Follow(entry, path);
            if (isDirectory)
                AddDirectory(path + "/", real.Length > 0 ? real + "/" : "", token);
            else
                AddFile(new FileInfo(Path.Join(_realRoot, real)), path);
        }

        _open.Remove(realFolder);
    }

    /// <summary>
    /// Resolves a symbolic link, and rejects targets that are ignored or outside the tree. Otherwise, a malicious pull request could add a
    /// link that makes a CI job upload any file on its machine.
    /// </summary>
    /// <returns>The relative path of the final target.</returns>
    private string Follow(FileSystemInfo link, string path)
    {
        const string Hint = $"replace the link with a copy, {OrIgnore}";
        string full = RealPath.Of(link.FullName) ?? throw Refused(path, "is a broken symbolic link", $"delete it, {OrIgnore}");
        if (full == _realRoot)
            return "";
        string inside = Path.EndsInDirectorySeparator(_realRoot) ? _realRoot : _realRoot + Path.DirectorySeparatorChar;
        if (!full.StartsWith(inside, StringComparison.Ordinal))
            throw Refused(path, "is a symbolic link that points outside the directory", Hint);
        string target = full[inside.Length..].Replace(Path.DirectorySeparatorChar, '/');
        if (_rules.Ignores(target, link is DirectoryInfo) || !KeyPaths.Folders(target).Prepend(target).All(IsListed))
            throw Refused(path, $"is a symbolic link to {Printable(target)}, which is ignored", Hint);
        _targets.Add(target);
        return target;
    }

    /// <summary>
    /// Whether the path is spelled exactly as in its directory listing. The file system may accept other spellings, such as .ENV for .env,
    /// which would bypass the ignore rules.
    /// </summary>
    private bool IsListed(string path)
    {
        string full = Path.GetFullPath(path, _realRoot);
        if (!_listed.Contains(full))
            _listed.UnionWith(Directory.EnumerateFileSystemEntries(Path.GetDirectoryName(full)!));
        return _listed.Contains(full);
    }

    private void AddFile(FileInfo file, string path)
    {
        if (FileSystem.IsSpecial(file.FullName))
            throw Refused(path, "is not a regular file", $"move it out of the directory, {OrIgnore}");
        Count(file.Length);
        ByteString key = KeyPaths.KeyOf(path);
        if (!KeyPaths.IsPathOf(key, path))
            throw Refused(
                path, $"has a name that cannot be preserved: sync and export would name the file {Printable(KeyPaths.PathOf(key.Span))}",
                $"rename it, {OrIgnore}");
        _paths.Add(key, path);
        Values[key] = UnsafeByteOperations.UnsafeWrap(File.ReadAllBytes(file.FullName));
    }

    private void Count(long bytes)
    {
        if ((_bytes += bytes) > MaxBytes)
            throw CommandException.Usage(
                $"directory {_root} is too large: it contains more than {MaxBytes >> 30} GiB", "check the path, or use a subdirectory");
    }

    /// <summary>Refuses to write to a symbolic link or a link's target, because that would also change another key's file.</summary>
    private void ThrowOnLinks(IEnumerable<string> written)
    {
        foreach (string path in written.SelectMany(static file => KeyPaths.Folders(file).Prepend(file)).Distinct())
        {
            if (_targets.Contains(path))
                throw Refused(path, "cannot be updated, because a symbolic link points to it", "delete the link, and export again");
            if (new FileInfo(Path.Join(_root, path)).LinkTarget is not null)
                throw Refused(path, "cannot be updated, because it is a symbolic link", "delete the link, and export again");
        }
    }

    private void Delete(string path)
    {
        File.Delete(Path.Join(_root, path));
        foreach (string folder in KeyPaths.Folders(path).Select(folder => Path.Join(_root, folder)))
        {
            if (Directory.EnumerateFileSystemEntries(folder).Any())
                return;
            Directory.Delete(folder);
        }
    }

    private void WriteFile(string path, ByteString value, bool exists)
    {
        string full = Path.Join(_root, path);
        // Remove a directory that is in the file's way. This throws unless the directory is empty.
        if (Directory.Exists(full))
            Directory.Delete(full);
        Directory.CreateDirectory(Path.GetDirectoryName(full)!);
        // CreateNew fails instead of overwriting if two keys map to one file, such as `a` and `A` on a case-insensitive file system.
        using FileStream file = new(full, exists ? FileMode.Create : FileMode.CreateNew, FileAccess.Write);
        file.Write(value.Span);
    }

    private CommandException Refused(string path, string problem, string hint) =>
        CommandException.Usage($"{Printable(Path.Join(_root, path))} {problem}", hint);
}
