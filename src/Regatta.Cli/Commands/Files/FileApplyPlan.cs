using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Files;

/// <summary>
/// The changes needed to make the keys under a prefix match a directory, or a YAML or JSON file. <c>apply</c> executes it.
/// </summary>
/// <param name="UserNotices">Messages that tell the user which keys and files the plan ignores.</param>
internal sealed record FileApplyPlan(
    KeyFolderSnapshot BaseState, IReadOnlyCollection<ByteString> SourceKeys, KeyDiff[] Changes, List<string> UserNotices)
{
    /// <summary>Takes a key without the folder's prefix. --prune does not delete ignored keys.</summary>
    public required Func<ByteString, bool> IsIgnored { get; init; }

    public static async Task<FileApplyPlan> CreateAsync(
        RegattaClient client, string path, KeyFolder folder, bool prune, RangeRequest read, CancellationToken token)
    {
        List<string> notes = [];
        (Dictionary<ByteString, ByteString> source, Func<ByteString, bool> isIgnored) = ReadFiles(path, folder, notes, token);
        KeyFolderSnapshot baseState = await KeyFolderSnapshot.ReadAsync(client, folder, read, token);
        FileDiffKeyFilter filter = new(folder, isIgnored) { DefiningSource = prune ? null : (path, source.ContainsKey) };
        return new FileApplyPlan(baseState, source.Keys, KeyDiff.Diff(filter.Filter(baseState, notes), source, prune), notes)
        {
            IsIgnored = isIgnored,
        };
    }

    /// <summary>Reads the keys that a path defines, without the folder's prefix, and its ignore rules.</summary>
    public static (Dictionary<ByteString, ByteString> Values, Func<ByteString, bool> IsIgnored) ReadFiles(
        string path, KeyFolder folder, List<string> notes, CancellationToken token)
    {
        (Dictionary<ByteString, ByteString> source, Func<ByteString, bool> isIgnored) = ReadSource(path, notes, token);
        // Reject a source that has no files, or only empty placeholders such as .gitkeep. With --prune, it would delete every key.
        if (source.All(static file => file.Key.Span is [(byte)'.', ..] && file.Value.IsEmpty))
        {
            throw CommandException.UsageError(
                $"{path} defines no keys: it is empty, or has only ignored files or empty placeholders such as .gitkeep",
                "check the path and any .regattaignore and .gitignore files; to delete all keys, use `regatta kv del --prefix`");
        }

        if (folder.Prefix.IsEmpty && source.ContainsKey(ByteString.Empty))
            throw CommandException.UsageError(
                $"{path} has an entry with an empty key", "remove the entry, or add a --prefix to use as its key");
        return (source, isIgnored);
    }

    private static (Dictionary<ByteString, ByteString> Values, Func<ByteString, bool> IsIgnored) ReadSource(
        string path, List<string> notes, CancellationToken token)
    {
        if (File.Exists(path))
        {
            notes.Add(KeyValueFileParser.UsageHint);
            return (KeyValueFileParser.Read(path), static _ => false);
        }

        if (!Directory.Exists(path))
            throw CommandException.UsageError($"{path} does not exist", "check the path");
        KeyFileTree tree = KeyFileTree.Read(ProjectedVolume.FindCurrentFiles(path) ?? path, token);
        if (tree.IgnoredPaths.Count > 0)
            notes.Add("ignoring files: "
                + ShortList.Format([.. tree.IgnoredPaths.Select(KeyFileTree.EscapeForDisplay).Order(StringComparer.Ordinal)]));
        return (tree.ContentsByKey, tree.IsIgnored);
    }
}
