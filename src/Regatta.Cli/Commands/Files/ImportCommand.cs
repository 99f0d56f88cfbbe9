using System.CommandLine;
using Regatta.Cli.Bulk;
using Regatta.Cli.Files;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Commands.Files;

internal sealed class ImportCommand
{
    private readonly Positional<string> _fileArgument = new("FILE",
        "JSON lines of the form {\"key\": ..., \"value\": ...}. A value is a string, or other JSON such as an object. "
            + "Use key_b64 and value_b64 for base64. - is standard input.");
    private readonly ValueOption<int> _concurrencyOption = new("--concurrency", "N",
        "Maximum number of concurrent batches, from 1 to 1000. At most 4 MiB are in flight.", defaultValue: 64);
    private readonly Flag _continueOnErrorFlag =
        new("--continue", "Report and skip records that are malformed or rejected. The exit code is then 1.");
    private readonly ValueOption<long> _fromLineOption = new("--from-line", "LINE", "Start at this line.", defaultValue: 1);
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
            "Write the records of a file from `regatta export` in batches. Stops at the first error and prints its line number. "
                + "Records with the same key are written in order.")
        {
            _fileArgument, _concurrencyOption, _continueOnErrorFlag, _fromLineOption, _retryForOption, _replaceFlag, _pruneFlag,
            _maxDeletePercentOption, common.WriteMessageOption,
        };
        ConfirmationPrompt confirmation = new(command);
        KeyPrefixOptions prefixOptions = new(command, common,
            "Put this prefix before each key of the file, unless all have it, as after `export --prefix`. It must end with a separator, "
                + "such as a slash or a colon. --prune then changes only the keys under it.");
        return common.SetAction(command, async (run, token) =>
        {
            Flag[] selectedModes = [.. new[] { _replaceFlag, _pruneFlag }.Where(mode => run.Get(mode))];
            if (FindUsageError(run, selectedModes, confirmation) is { } error)
                throw CommandException.UsageError(error);
            KeyFolder folder = prefixOptions.GetSeparatedPrefix(run);
            if (run.Get(_replaceFlag) && !folder.Prefix.IsEmpty)
                throw CommandException.UsageError(
                    "--replace cannot be used with --prefix, because it would also delete all keys outside the prefix",
                    "use --prune to change only the keys under the prefix");
            string path = run.Get(_fileArgument);
            string source = path == "-" ? "standard input" : path;
            await using Stream input = path == "-" ? run.Context.Input : FileArgumentReader.OpenRead(path);
            if (selectedModes is [])
                return await ImportWithPutsAsync(run, folder, input, source, token);
            WholeTableImport import = new(run, folder, input, source, confirmation, run.Get(_maxDeletePercentOption));
            await (run.Get(_replaceFlag)
                ? ImportWithReplace.RunAsync(import, token)
                : ImportWithPrune.RunAsync(import, run.Get(_concurrencyOption), GetRetryTimeout(run), token));
            return ExitCode.Ok;
        });
    }

    private string? FindUsageError(CommandInvocation run, Flag[] selectedModes, ConfirmationPrompt confirmation) =>
        selectedModes switch
        {
            _ when run.Get(_concurrencyOption) is < 1 or > 1000 => "--concurrency must be from 1 to 1000",
            _ when run.Get(_fromLineOption) < 1 => "--from-line must be 1 or more",
            _ when run.Get(_maxDeletePercentOption) is < 0 or > 100 => $"{_maxDeletePercentOption.Name} must be from 0 to 100",
            [var first, var second, ..] => $"use either {first.Name} or {second.Name}",
            [var mode] when run.Get(_continueOnErrorFlag) || run.IsSpecified(_fromLineOption) =>
                $"{mode.Name} cannot be used with --continue or --from-line, because it would delete the keys of the skipped lines",
            [] when confirmation.IsDryRun(run) || run.IsSpecified(_maxDeletePercentOption) =>
                $"--dry-run and {_maxDeletePercentOption.Name} need --prune or --replace",
            _ => null,
        };

    private TimeSpan GetRetryTimeout(CommandInvocation run) => DurationArgument.Parse(run.Get(_retryForOption), _retryForOption.Name);

    private async Task<int> ImportWithPutsAsync(
        CommandInvocation run, KeyFolder folder, Stream input, string source, CancellationToken token)
    {
        ImportRecordReader reader = new(input, folder.Prefix, run.Get(_fromLineOption), run.Get(_continueOnErrorFlag));
        (PutPipelineResult result, int unknownOutcomeCount) = await WriteAsync(run, reader, input.CanSeek ? input.Length : null, token);
        if (!result.Cancelled && run.Get(_fromLineOption) > Math.Max(reader.LinesRead, 1))
            throw CommandException.UsageError($"--from-line is too high: the input ends at line {reader.LinesRead}; nothing was written");
        ImportReport report = new(result, reader);
        report.WriteErrors(run.Context.StandardError, source, run.Get(_continueOnErrorFlag));
        if (result.Failed == 0 && unknownOutcomeCount > 0)
        {
            run.Warn($"{AffectedKeyCount.Format(unknownOutcomeCount)} had to be sent again, and the first attempt may still arrive",
                "wait until `regatta status` is healthy before you change the imported keys");
        }

        await run.Context.PrintAsync(output => report.Write(output, run.GetFormat()));
        return report.ProcessExitCode;
    }

    private Task<(PutPipelineResult Result, int Unsettled)> WriteAsync(
        CommandInvocation run, ImportRecordReader reader, long? bytes, CancellationToken token) => TableIncarnationPin.RunAsync(
        run, "the import", "records that were already imported may be lost; import the file again from its first line",
        async (session, sessionAborted) =>
        {
            using RegattaClient client = new(run.ConnectionOptions with { Session = session });
            PutPipeline pipeline =
                new(client, run.Table, run.Get(_concurrencyOption)) { RetryFor = GetRetryTimeout(run), UsesBatches = true };
            PutPipelineResult result = await ProgressDisplay.RunAsync(
                run.Context, bytes, () => (reader.BytesRead, pipeline.Written),
                () => pipeline.RunAsync(reader.ReadAsync(sessionAborted), run.Get(_continueOnErrorFlag), sessionAborted));
            return (result, pipeline.Unsettled.Count);
        },
        token);
}
