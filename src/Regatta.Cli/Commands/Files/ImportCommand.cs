using System.CommandLine;
using Regatta.Cli.Bulk;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;

namespace Regatta.Cli.Commands.Files;

internal sealed class ImportCommand
{
    private readonly ValueOption<int> _concurrencyOption = new("--concurrency", "N",
        "Maximum number of concurrent batches, from 1 to 1000. At most 4 MiB are in flight.", defaultValue: 64);
    private readonly Flag _continueOnErrorFlag =
        new("--continue", "Report and skip records that are malformed or rejected. The exit code is then 1.");
    private readonly ValueOption<long> _fromLineOption =
        new("--from-line", "LINE", "Start at this line, or in a JSON document at this record.", defaultValue: 1);
    private readonly ValueOption<string> _retryForOption = new("--retry-for", "DURATION",
        "How long to retry a record when the site stops answering, as in an election, or limits the write rate. "
            + "A record without an answer is sent again only if the table's history shows that it was not written.", "1m");
    private readonly Flag _replaceFlag = new("--replace",
        "Build a new table from the file, and switch to it in one step at each site. Like a restore, this ends the table's history, "
            + "watches and leases. The table refuses writes meanwhile. Asks for confirmation. Needs admin rights, and the leader "
            + "site.");
    private readonly Flag _pruneFlag = new("--prune",
        "Make the table equal to the file by writing only the differences. Shows the counts and asks for confirmation. Not atomic. "
            + "Keeps leased keys, and keys that change meanwhile.");
    private readonly ValueOption<int> _maxDeletePercentOption = new(WholeTableImport.MaxDeleteOptionName, "PERCENT",
        "With --prune or --replace: change nothing if more than this share of the keys would be deleted, as with a truncated file.",
        defaultValue: 10);

    public static Command Create(CommonCliOptions common) => new ImportCommand().Build(common);

    private Command Build(CommonCliOptions common)
    {
        Command command = new("import",
            "Write the records of a file in batches. Stops at the first error and prints its line number. "
                + "Records with the same key are written in order. --dry-run shows the first records.");
        ImportInputOptions inputOptions = new(command);
        Option[] options =
        [
            _concurrencyOption, _continueOnErrorFlag, _fromLineOption, _retryForOption, _replaceFlag, _pruneFlag, _maxDeletePercentOption,
            common.WriteMessageOption, common.ShowValuesFlag,
        ];
        Array.ForEach(options, command.Add);
        ConfirmationPrompt confirmation = new(command);
        KeyPrefixOptions prefixOptions = new(command, common,
            "Put this prefix before each key of the file, unless all have it, as after `export --prefix`. It must end with a separator, "
                + "such as a slash or a colon. --prune then changes only the keys under it.");
        return common.SetAction(command, async (run, token) =>
        {
            Flag[] selectedModes = [.. new[] { _replaceFlag, _pruneFlag }.Where(mode => run.Get(mode))];
            if (FindUsageError(run, selectedModes) is { } error)
                throw CommandException.UsageError(error);
            KeyFolder folder = prefixOptions.GetSeparatedPrefix(run);
            if (run.Get(_replaceFlag) && !folder.Prefix.IsEmpty)
                throw CommandException.UsageError(
                    "--replace cannot be used with --prefix, because it would also delete all keys outside the prefix",
                    "use --prune to change only the keys under the prefix");
            using ImportInput input = inputOptions.Open(run);
            if (selectedModes is [])
                return await ImportWithPutsAsync(run, folder, input, confirmation, token);
            WholeTableImport import = new(run, folder, input, confirmation, run.Get(_maxDeletePercentOption));
            await (run.Get(_replaceFlag)
                ? ImportWithReplace.RunAsync(import, token)
                : ImportWithPrune.RunAsync(import, run.Get(_concurrencyOption), GetRetryTimeout(run), token));
            return ExitCode.Ok;
        });
    }

    private string? FindUsageError(CommandInvocation run, Flag[] selectedModes) =>
        selectedModes switch
        {
            _ when run.Get(_concurrencyOption) is < 1 or > 1000 => "--concurrency must be from 1 to 1000",
            _ when run.Get(_fromLineOption) < 1 => "--from-line must be 1 or more",
            _ when run.Get(_maxDeletePercentOption) is < 0 or > 100 => $"{_maxDeletePercentOption.Name} must be from 0 to 100",
            [var first, var second, ..] => $"use either {first.Name} or {second.Name}",
            [var mode] when run.Get(_continueOnErrorFlag) || run.IsSpecified(_fromLineOption) =>
                $"{mode.Name} cannot be used with --continue or --from-line, because it would delete the keys of the skipped lines",
            [] when run.IsSpecified(_maxDeletePercentOption) => $"{_maxDeletePercentOption.Name} needs --prune or --replace",
            _ => null,
        };

    private TimeSpan GetRetryTimeout(CommandInvocation run) => DurationArgument.Parse(run.Get(_retryForOption), _retryForOption.Name);

    private Task<int> ImportWithPutsAsync(
        CommandInvocation run, KeyFolder folder, ImportInput input, ConfirmationPrompt confirmation, CancellationToken token)
    {
        ImportRecordReader reader = new(input, folder.Prefix, run.Get(_fromLineOption), run.Get(_continueOnErrorFlag));
        ImportWithPuts import = new(run, reader, run.Get(_concurrencyOption), run.Get(_continueOnErrorFlag));
        TimeSpan retryTimeout = GetRetryTimeout(run);
        return confirmation.IsDryRun(run) ? import.DryRunAsync(confirmation, token) : import.WriteAsync(retryTimeout, token);
    }
}
