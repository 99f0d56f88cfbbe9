using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Platform;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Files;

/// <summary><c>regatta export</c>: writes keys to one file for <c>import</c>, or to a directory for <c>apply</c>.</summary>
internal static class ExportCommand
{
    public static Command Create(CommonOptions common)
    {
        Positional<string?> file = new("FILE", "File to write, created only when it is complete. Default: standard output.")
        {
            Arity = ArgumentArity.ZeroOrOne,
        };
        ValueOption<string?> directory = new("--dir", "DIR",
            "Write one file per key instead, for `regatta apply`. Asks for confirmation before it overwrites or deletes a file.");
        Flag prune = new("--prune", "With --dir: also delete the files that have no key. Ignored files, such as .git, are kept.");
        Flag escaped = BytesArgument.MakeEscapedOption();
        Command command = new("export",
            "Write the keys and values of one revision as JSON lines, which `regatta import` reads. Identical tables give identical files. "
                + "Ignores keys with a lease.")
        {
            file, directory, prune, escaped,
        };
        Confirmation confirmation = new(command);
        ReadOptions reading = new(command, common, "global");
        FolderOptions options = new(command, common);
        return common.Runs(command, async (run, token) =>
        {
            RangeRequest read = reading.Request(run, Consistency.Global);
            if (run.Get(directory) is { } root)
            {
                if (run.Get(file) is not null)
                    throw CommandException.Usage("specify either FILE or --dir, not both");
                if (root.Length == 0 || File.Exists(root))
                    throw CommandException.Usage($"{UserFile.Name(root)} is not a directory", "to export to a single file, omit --dir");
                FolderState state = await FolderState.ReadAsync(run.Client, options.Folder(run, run.Get(escaped)), read, token);
                await ToDirectoryAsync(run, state, root, run.Get(prune), confirmation, token);
                return;
            }

            if (run.Get(prune) || confirmation.IsDryRun(run))
                throw CommandException.Usage("--prune and --dry-run need --dir; omit them when you export to a single file");
            if (Directory.Exists(run.Get(file)))
                throw CommandException.Usage(
                    $"{run.Get(file)} is a directory, not a file", $"to export one file per key, use --dir {run.Get(file)}");
            (read.Key, read.RangeEnd) = KeySelection.Prefix(options.Prefix(run, run.Get(escaped)));
            await RecordExport.RunAsync(run, read, run.Get(file) ?? "-", token);
        });
    }

    private static async Task ToDirectoryAsync(
        Invocation run, FolderState state, string root, bool prune, Confirmation confirmation, CancellationToken token)
    {
        FileTree tree = FileTree.Read(root, token);
        List<string> notes = [];
        Dictionary<ByteString, ByteString> values = new SkippedKeys(state.Folder, tree.Ignores).Filter(state, notes);
        Dictionary<ByteString, string> layout = Layout(state.Folder, [.. values.Keys]);

        // Never delete the file of a key that still exists. Leased keys are not exported, so --prune would otherwise remove their files.
        Change[] changes = Array.FindAll(
            Change.Between(tree.Values, values, prune),
            change => change.New is not null || !state.Pairs.ContainsKey(change.Key));
        ChangeReport report = new(run, state.Folder, changes);
        List<string> plan = [$"files in {root}, from {state}: {report.Summary}", .. notes];
        if (!prune && tree.Values.Keys.Any(key => !state.Pairs.ContainsKey(key)))
            plan.Add("keeping the files that have no key; --prune deletes them");
        if (!await report.ConfirmAsync(confirmation, plan, ask: changes.Any(static change => change.Old is not null), token))
            return;
        tree.Write(changes, layout);
        await report.PrintResultAsync(state.Revision);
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
            "export another prefix, or export to one file without --dir");
    }
}
