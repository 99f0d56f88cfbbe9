using System.Text;
using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Platform;

namespace Regatta.Cli.Files;

/// <summary>The files under a directory, read as keys and values. Hidden files and directories are not part of it.</summary>
internal sealed class FileTree
{
    /// <summary>Stops a mistyped directory from filling the memory.</summary>
    private const long MaxBytes = 1 << 30;

    private readonly string _root;
    private readonly Dictionary<ByteString, string> _paths = [];
    private long _bytes;

    private FileTree(string root) => _root = root;

    public Dictionary<ByteString, ByteString> Values { get; } = [];

    /// <summary>The relative paths of the hidden entries that were skipped.</summary>
    public List<string> Hidden { get; } = [];

    /// <summary>A directory that does not exist is empty.</summary>
    /// <exception cref="CommandException">An entry cannot be a key.</exception>
    public static FileTree Read(string root, CancellationToken token)
    {
        FileTree tree = new(root);
        if (Directory.Exists(root))
            tree.AddDirectory(new DirectoryInfo(root), "", token);
        return tree;
    }

    /// <summary>File names can contain terminal escapes.</summary>
    public static string Printable(string path) => EscapedText.Of(Encoding.UTF8.GetBytes(path));

    /// <summary>Makes the changes on disk, one file at a time.</summary>
    /// <param name="layout">The paths of the table's keys.</param>
    /// <exception cref="CommandException">A file that has to stay is in the way; nothing was changed.</exception>
    public void Write(IReadOnlyList<Change> changes, Dictionary<ByteString, string> layout)
    {
        HashSet<string> folders = [.. layout.Values.SelectMany(KeyPaths.Folders)];
        HashSet<string> files = [.. layout.Values];
        Dictionary<ByteString, ByteString?> writes = changes.ToDictionary(static change => change.Key, static change => change.New);
        foreach ((ByteString key, string path) in _paths)
        {
            if (writes.ContainsKey(key) || !(folders.Contains(path) || KeyPaths.Folders(path).Any(files.Contains)))
                continue;
            // A key that has become a folder moves into that folder.
            writes[key] = layout.ContainsKey(key)
                ? Values[key]
                : throw Refused(path, "has no key, and is in the way of another file", "delete it, or add --prune");
        }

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

    private void AddDirectory(DirectoryInfo directory, string folder, CancellationToken token)
    {
        foreach (FileSystemInfo entry in directory.GetFileSystemInfos())
        {
            token.ThrowIfCancellationRequested();
            string path = folder + entry.Name;
            if (entry.Name.StartsWith('.'))
                Hidden.Add(path);
            else if (entry.Name.Contains('\uFFFD', StringComparison.Ordinal))
                throw Refused(path, "has a name that is not UTF-8", "rename it, and write such bytes as %NN");
            // A link in a pull request could make CI upload, or overwrite, any file on its machine.
            else if (entry.Attributes.HasFlag(FileAttributes.ReparsePoint))
                throw Refused(path, "is a symbolic link", "links are not followed; `cp -rL` makes a copy without them");
            else if (entry is FileInfo file)
                AddFile(file, path);
            else
                AddDirectory((DirectoryInfo)entry, path + "/", token);
        }
    }

    private void AddFile(FileInfo file, string path)
    {
        if (FileSystem.IsSpecial(file.FullName))
            throw Refused(path, "is not a regular file", "move it out of the directory");
        if ((_bytes += file.Length) > MaxBytes)
            throw CommandException.Usage($"{_root} contains more than {MaxBytes >> 30} GiB", "check the path, or use a subdirectory");
        ByteString key = KeyPaths.KeyOf(path);
        if (!_paths.TryAdd(key, path))
            throw Refused(path, $"is the same key as {Printable(_paths[key])}", "delete one of the two files");
        Values[key] = UnsafeByteOperations.UnsafeWrap(File.ReadAllBytes(file.FullName));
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
        // Fails unless it is empty.
        if (Directory.Exists(full))
            Directory.Delete(full);
        Directory.CreateDirectory(Path.GetDirectoryName(full)!);
        // CreateNew fails if the file system takes two keys for the same name, such as `a` and `A`.
        using FileStream file = new(full, exists ? FileMode.Create : FileMode.CreateNew, FileAccess.Write);
        file.Write(value.Span);
    }

    private CommandException Refused(string path, string problem, string hint) =>
        CommandException.Usage($"{Printable(Path.Join(_root, path))} {problem}", hint);
}
