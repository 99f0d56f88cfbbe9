using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Files;

/// <summary>The changes that make a folder of keys match a directory or a document. <c>diff</c> prints it, <c>apply</c> runs it.</summary>
/// <param name="SourceKeys">All keys that the files define.</param>
/// <param name="Notes">What the plan leaves out, for the user.</param>
internal sealed record FilePlan(FolderState Seen, IReadOnlyCollection<ByteString> SourceKeys, Change[] Changes, List<string> Notes)
{
    private const int ListedNames = 3;

    public static async Task<FilePlan> CreateAsync(
        RegattaClient client, string path, KeyFolder folder, bool prune, Consistency consistency, CancellationToken token)
    {
        List<string> notes = [];
        Dictionary<ByteString, ByteString> source = ReadSource(path, notes, token);
        if (folder.Prefix.IsEmpty && source.ContainsKey(ByteString.Empty))
            throw CommandException.Usage($"{path} defines an empty key", "remove it, or add --prefix");

        FolderState seen = await FolderState.ReadAsync(client, folder, consistency, token);
        Dictionary<ByteString, ByteString> stored = seen.UnleasedValues();
        if (seen.Pairs.Count > stored.Count)
            notes.Add($"ignoring {KeyCount.Of(seen.Pairs.Count - stored.Count)} with a lease");
        if (!prune && stored.Keys.Count(key => !source.ContainsKey(key)) is > 0 and int extra)
            notes.Add($"ignoring {KeyCount.Of(extra)} not in {path}; --prune includes such keys as deletions");
        return new FilePlan(seen, source.Keys, Change.Between(stored, source, prune), notes);
    }

    /// <summary>Such as "a, b, c and 4 more".</summary>
    public static string ListSome(IReadOnlyCollection<string> names) =>
        string.Join(", ", names.Take(ListedNames)) + (names.Count > ListedNames ? $" and {names.Count - ListedNames} more" : "");

    private static Dictionary<ByteString, ByteString> ReadSource(string path, List<string> notes, CancellationToken token)
    {
        if (File.Exists(path))
        {
            notes.Add(KeyDocument.Explanation);
            return KeyDocument.Read(path);
        }

        if (!Directory.Exists(path))
            throw CommandException.Usage($"{path} does not exist", "check the path");
        // Following the link unasked would let a crafted directory point anywhere.
        if (SyncedDirectory.FilesLink(path) is { } link)
            throw CommandException.Usage($"{path} is managed by `regatta sync`", $"to read its files, use {link}");
        FileTree tree = FileTree.Read(path, token);
        if (tree.Hidden.Count > 0)
            notes.Add("ignoring hidden files: " + ListSome([.. tree.Hidden.Select(FileTree.Printable).Order(StringComparer.Ordinal)]));
        return tree.Values;
    }
}
