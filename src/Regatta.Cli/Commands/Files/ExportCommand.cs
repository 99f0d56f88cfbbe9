using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Commands.Administration;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Platform;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands.Files;

internal static class ExportCommand
{
    public static Command Create(CommonCliOptions common)
    {
        Positional<string?> file = new("FILE", "File to write, created only when it is complete. Default: standard output.")
        {
            Arity = ArgumentArity.ZeroOrOne,
        };
        ValueOption<string?> directory = new("--dir", "DIR",
            "Write one file per key instead, for `regatta apply`. Asks for confirmation before it overwrites or deletes a file.");
        Flag prune = new("--prune", "With --dir: also delete the files that have no key. Ignored files, such as .git, are kept.");
        Flag escaped = BytesArgument.CreateEscapedOption();
        Flag admin = new("--admin", "Write the site's tables, access rules and quotas instead of keys, for `regatta apply --admin`.");
        Command command = new("export",
            "Write the keys and values of one revision as JSON lines, which `regatta import` reads. Identical tables give identical files. "
                + "Ignores keys with a lease.")
        {
            file, directory, prune, admin, escaped, common.ShowValuesFlag,
        };
        ConfirmationPrompt confirmation = new(command);
        ReadConsistencyOptions readOptions = new(command, common, "global");
        KeyPrefixOptions options = new(command, common);
        return common.SetAction(command, async (run, token) =>
        {
            if (run.Get(admin))
            {
                options.ThrowIfUsedWith(run, admin, [directory, prune, escaped, common.ShowValuesFlag, confirmation.DryRunFlag]);
                await AdminExport.RunAsync(run, run.Get(file) ?? "-", token);
                return;
            }

            RangeRequest read = readOptions.CreateRequest(run, Consistency.Global);
            if (run.Get(directory) is { } root)
            {
                if (run.Get(file) is not null)
                    throw CommandException.UsageError("specify either FILE or --dir, not both");
                if (File.Exists(root))
                    throw CommandException.UsageError(
                        $"{FileArgumentReader.FormatPath(root)} is not a directory", "to export to a single file, omit --dir");
                KeyFolderSnapshot state =
                    await KeyFolderSnapshot.ReadAsync(run.Client, options.GetFolder(run, run.Get(escaped)), read, token);
                await ExportToDirectoryAsync(run, state, root, run.Get(prune), confirmation, token);
                return;
            }

            if (run.Get(prune) || confirmation.IsDryRun(run))
                throw CommandException.UsageError("--prune and --dry-run need --dir; omit them when you export to a single file");
            if (Directory.Exists(run.Get(file)))
                throw CommandException.UsageError(
                    $"{run.Get(file)} is a directory, not a file", $"to export one file per key, use --dir {run.Get(file)}");
            (read.Key, read.RangeEnd) = KeySelection.Prefix(options.GetPrefix(run, run.Get(escaped)));
            await JsonLinesExport.RunAsync(run, read, run.Get(file) ?? "-", token);
        });
    }

    private static async Task ExportToDirectoryAsync(
        CommandInvocation run, KeyFolderSnapshot state, string root, bool prune, ConfirmationPrompt confirmation, CancellationToken token)
    {
        KeyFileTree tree = KeyFileTree.Read(root, token);
        List<string> notes = [];
        Dictionary<ByteString, ByteString> values = new FileDiffKeyFilter(state.Folder, tree.IsIgnored).Filter(state, notes);
        Dictionary<ByteString, string> layout = MapKeysToPaths(state.Folder, [.. values.Keys]);

        // Never delete the file of a key that still exists. Leased keys are not exported, so --prune would otherwise remove their files.
        KeyDiff[] changes = Array.FindAll(
            KeyDiff.Diff(tree.ContentsByKey, values, prune),
            change => change.NewValue is not null || !state.Pairs.ContainsKey(change.Key));
        KeyDiffReport report = new(run, state.Folder, changes);
        List<string> plan = [$"files in {root}, from {state}: {report.ChangeCountsText}", .. notes];
        if (!prune && tree.ContentsByKey.Keys.Any(key => !state.Pairs.ContainsKey(key)))
            plan.Add("keeping the files that have no key; --prune deletes them");
        Dictionary<ByteString, ByteString?> writes = tree.PlanWrites(changes, layout);
        if (!await report.ConfirmAsync(confirmation, plan, prompt: changes.Any(static change => change.OldValue is not null), token))
            return;
        tree.ApplyWrites(writes, layout);
        await report.PrintResultAsync(state.Revision);
    }

    private static Dictionary<ByteString, string> MapKeysToPaths(KeyFolder folder, ByteString[] keys)
    {
        if (keys.Length == 0)
            throw folder.NoKeysError("export");
        Dictionary<ByteString, string> layout = KeyFilePathMapper.MapToPaths(keys);
        foreach (ByteString key in keys)
        {
            if (!layout.TryGetValue(key, out string? path))
                throw KeyError(key, "is too long for a path");
            if (FileSystem.HasWindowsNameRules && !KeyFilePathMapper.IsSafeOnWindows(path))
                throw KeyError(key, "cannot be a file name on Windows");
        }

        return layout;

        CommandException KeyError(ByteString key, string problem) => new(
            ExitCode.Failed, $"key {folder.FormatKey(key)} {problem}; nothing was exported",
            "export another prefix, or export to one file without --dir");
    }
}
