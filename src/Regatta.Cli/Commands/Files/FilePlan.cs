using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Platform;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// The changes needed to make the keys under a prefix match a directory, or a YAML or JSON file. <c>apply</c> executes it.
/// </summary>
/// <param name="SourceKeys">All keys that the files define.</param>
/// <param name="Notes">Messages that tell the user which keys and files the plan ignores.</param>
internal sealed record FilePlan(FolderState Seen, IReadOnlyCollection<ByteString> SourceKeys, Change[] Changes, List<string> Notes)
{
    public const int ListedNames = 3;

    /// <summary>
    /// Tests whether a key, given without the folder's prefix, matches the ignore rules. --prune does not delete such keys.
    /// </summary>
    public required Func<ByteString, bool> Ignores { get; init; }

    public static async Task<FilePlan> CreateAsync(
        RegattaClient client, string path, KeyFolder folder, bool prune, RangeRequest read, CancellationToken token)
    {
        List<string> notes = [];
        (Dictionary<ByteString, ByteString> source, Func<ByteString, bool> ignores) = ReadFiles(path, folder, notes, token);
        FolderState seen = await FolderState.ReadAsync(client, folder, read, token);
        SkippedKeys skipped = new(folder, ignores) { Source = prune ? null : (path, source.ContainsKey) };
        return new FilePlan(seen, source.Keys, Change.Between(skipped.Filter(seen, notes), source, prune), notes) { Ignores = ignores };
    }

    /// <summary>Reads the keys that a path defines, without the folder's prefix, and its ignore rules.</summary>
    public static (Dictionary<ByteString, ByteString> Values, Func<ByteString, bool> Ignores) ReadFiles(
        string path, KeyFolder folder, List<string> notes, CancellationToken token)
    {
        (Dictionary<ByteString, ByteString> source, Func<ByteString, bool> ignores) = ReadSource(path, notes, token);
        // Reject a source that has no files, or only empty placeholders such as .gitkeep. With --prune, it would delete every key.
        if (source.All(static file => file.Key.Span is [(byte)'.', ..] && file.Value.IsEmpty))
        {
            throw CommandException.Usage(
                $"{path} defines no keys: it is empty, or has only ignored files or empty placeholders such as .gitkeep",
                "check the path and any .regattaignore files; to delete all keys, use `regatta kv del --prefix`");
        }

        if (folder.Prefix.IsEmpty && source.ContainsKey(ByteString.Empty))
            throw CommandException.Usage($"{path} has an entry with an empty key", "remove the entry, or add a --prefix to use as its key");
        return (source, ignores);
    }

    /// <summary>Formats a shortened list, such as "a, b, c and 4 more".</summary>
    public static string ListSome(IReadOnlyCollection<string> names) => ListSome(names, names.Count);

    public static string ListSome(IEnumerable<string> firstNames, long count) =>
        string.Join(", ", firstNames.Take(ListedNames)) + (count > ListedNames ? $" and {count - ListedNames} more" : "");

    private static (Dictionary<ByteString, ByteString> Values, Func<ByteString, bool> Ignores) ReadSource(
        string path, List<string> notes, CancellationToken token)
    {
        if (File.Exists(path))
        {
            notes.Add(KeyDocument.Explanation);
            return (KeyDocument.Read(path), static _ => false);
        }

        if (!Directory.Exists(path))
            throw CommandException.Usage($"{path} does not exist", "check the path");
        // `regatta sync` keeps its files under a symbolic link named ..data. Do not follow that link unless the user names it, because in a
        // malicious directory it could point anywhere.
        if (FileSystem.CanSwitchLinks && SyncedDirectory.IsAt(path))
        {
            throw CommandException.Usage(
                $"{path} is managed by `regatta sync`, which keeps the files behind a symbolic link",
                $"specify {Path.Join(path, SyncedDirectory.DataName)} instead");
        }

        FileTree tree = FileTree.Read(path, token);
        if (tree.Ignored.Count > 0)
            notes.Add("ignoring files: " + ListSome([.. tree.Ignored.Select(FileTree.Printable).Order(StringComparer.Ordinal)]));
        return (tree.Values, tree.Ignores);
    }
}
