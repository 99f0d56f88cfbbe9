using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Platform;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Files;

/// <summary><c>regatta export</c>: makes files match keys, the inverse of <c>apply</c>.</summary>
internal static class ExportCommand
{
    public static Command Create(CommonOptions common)
    {
        Positional<string> directory = new("DIR", "Directory to write to. Created if missing.");
        Flag prune = new("--prune", "Also delete the files that have no key. Ignored files, such as .git, are kept.");
        Flag local = new("--local", "Export the node's own data, which may be stale. Works without the leader site.");
        Command command = new("export",
            "Write the keys of one revision to files that `regatta apply` can read. Ignores keys with a lease. "
                + "Asks for confirmation before it overwrites or deletes a file.") { directory, prune, local };
        Confirmation confirmation = new(command);
        FolderOptions options = new(command, common);
        return common.Runs(command, async (run, token) =>
        {
            string root = run.Get(directory);
            if (File.Exists(root))
                throw CommandException.Usage($"{root} is not a directory", "to export to a single file, use `regatta kv dump`");
            FileTree tree = FileTree.Read(root, token);
            KeyFolder folder = options.Folder(run);
            Consistency consistency = run.Get(local) ? Consistency.Local : Consistency.Global;
            FolderState state = await FolderState.ReadAsync(run.Client, folder, consistency, token);
            List<string> notes = [];
            Dictionary<ByteString, ByteString> values = FilePlan.ManagedValues(state, tree.Ignores, notes);
            Dictionary<ByteString, string> layout = Layout(folder, [.. values.Keys]);

            // The file of a leased key stays, as the key does in `apply`.
            Change[] changes = Array.FindAll(
                Change.Between(tree.Values, values, run.Get(prune)),
                change => change.New is not null || !state.Pairs.ContainsKey(change.Key));
            ChangeReport report = new(run, folder, changes);
            List<string> plan = [$"files in {root}, from {state}: {report.Summary}", .. notes];
            if (!run.Get(prune) && tree.Values.Keys.Any(key => !state.Pairs.ContainsKey(key)))
                plan.Add("keeping the files that have no key; --prune deletes them");
            if (!await report.ConfirmAsync(confirmation, plan, ask: changes.Any(static change => change.Old is not null), token))
                return;
            tree.Write(changes, layout);
            await report.PrintResultAsync(state.Revision);
        });
    }

    private static Dictionary<ByteString, string> Layout(KeyFolder folder, ByteString[] keys)
    {
        if (keys.Length == 0)
            throw folder.HasNoKeys("export");
        Dictionary<ByteString, string> layout = KeyPaths.Layout(keys);
        foreach (ByteString key in keys)
        {
            if (!layout.TryGetValue(key, out string? path))
                throw Refused(key, "is too long for a path");
            if (FileSystem.HasWindowsNames && !KeyPaths.IsSafeOnWindows(path))
                throw Refused(key, "cannot be a file name on Windows");
        }

        return layout;

        CommandException Refused(ByteString key, string problem) => new(
            ExitCode.Failed, $"key {folder.Describe(key)} {problem}; nothing was exported",
            "export another prefix, or use `regatta kv dump`");
    }
}
