using System.CommandLine;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Commands.Files;

/// <summary><c>regatta import</c>: imports keys and values from JSON lines.</summary>
internal sealed class ImportCommand
{
    private readonly Positional<string> _file = new(
        "FILE", "JSON lines of the form {\"key\": ..., \"value\": ...}; use key_b64 and value_b64 for base64. - is standard input.");
    private readonly ValueOption<int> _concurrency = new("--concurrency", "N",
        "Maximum number of concurrent batches, from 1 to 1000. At most 4 MiB are in flight.", defaultValue: 64);
    private readonly Flag _skip = new("--continue", "Report and skip records that are malformed or rejected. The exit code is then 1.");
    private readonly ValueOption<long> _from = new("--from-line", "LINE", "Start at this line.", defaultValue: 1);
    private readonly ValueOption<string> _retryFor = new("--retry-for", "DURATION",
        "How long to retry a record when the site stops answering, as in an election, or limits the write rate. "
            + "A record without an answer may be written twice.", "1m");
    private readonly Flag _replace = new("--replace",
        "Build a new table from the file, and switch to it in one step at each site. Like a restore, this ends the table's history, "
            + "watches and leases, and discards writes made meanwhile. Asks for confirmation. Needs admin rights, and the leader site.");
    private readonly Flag _prune = new("--prune",
        "Make the table equal to the file by writing only the differences. Shows the counts and asks for confirmation. Not atomic. "
            + "Keeps leased keys, and keys that change meanwhile.");
    private readonly ValueOption<int> _maxDelete = new(FullImport.MaxDeleteOption, "PERCENT",
        "With --prune or --replace: change nothing if more than this share of the keys would be deleted, as with a truncated file.",
        defaultValue: 10);

    public static Command Create(CommonOptions common) => new ImportCommand().Build(common);

    private Command Build(CommonOptions common)
    {
        Mode[] modes =
        [
            new(_replace, ReplaceImport.RunAsync),
            new(_prune, (import, token) => PruneImport.RunAsync(import, import.Run.Get(_concurrency), RetryFor(import.Run), token)),
        ];
        Command command = new("import",
            "Write the records of a file from `regatta export` in batches. Stops at the first error and prints its line number. "
                + "Records with the same key are written in order.")
        {
            _file, _concurrency, _skip, _from, _retryFor,
        };
        foreach (Option option in (Option[])[.. modes.Select(static mode => mode.Flag), _maxDelete, common.Message, common.Table])
            command.Add(option);
        Confirmation confirmation = new(command);
        return common.Runs(common.Connected(command), async (run, token) =>
        {
            Mode[] chosen = [.. modes.Where(mode => run.Get(mode.Flag))];
            if (FindUsageError(run, chosen, confirmation) is { } error)
                throw CommandException.Usage(error);
            string path = run.Get(_file);
            string source = path == "-" ? "standard input" : path;
            await using Stream input = path == "-" ? run.Context.Input : UserFile.OpenRead(path);
            if (chosen is not [var only])
                return await PutAsync(run, input, source, token);
            await only.RunAsync(new FullImport(run, input, source, confirmation, run.Get(_maxDelete)), token);
            return ExitCode.Ok;
        });
    }

    private string? FindUsageError(Invocation run, Mode[] chosen, Confirmation confirmation) => chosen switch
    {
        _ when run.Get(_concurrency) is < 1 or > 1000 => "--concurrency must be from 1 to 1000",
        _ when run.Get(_from) < 1 => "--from-line must be 1 or more",
        _ when run.Get(_maxDelete) is < 0 or > 100 => $"{_maxDelete.Name} must be from 0 to 100",
        [var first, var second, ..] => $"use either {first.Flag.Name} or {second.Flag.Name}",
        [var mode] when run.Get(_skip) || run.IsGiven(_from) =>
            $"{mode.Flag.Name} cannot be used with --continue or --from-line, because it would delete the keys of the skipped lines",
        [] when confirmation.IsDryRun(run) || run.IsGiven(_maxDelete) => $"--dry-run and {_maxDelete.Name} need --prune or --replace",
        _ => null,
    };

    private TimeSpan RetryFor(Invocation run) => Duration.Parse(run.Get(_retryFor), _retryFor.Name);

    private async Task<int> PutAsync(Invocation run, Stream input, string source, CancellationToken token)
    {
        RecordReader reader = new(input, run.Get(_from), run.Get(_skip));
        (PutPipelineResult result, int unsettled) = await WriteAsync(run, reader, input.CanSeek ? input.Length : null, token);
        if (!result.Cancelled && run.Get(_from) > Math.Max(reader.Lines, 1))
            throw CommandException.Usage($"--from-line is too high: the input ends at line {reader.Lines}; nothing was written");
        LoadReport report = new(result, reader);
        report.Explain(run.Context.Error, source, run.Get(_skip));
        if (result.Failed == 0 && unsettled > 0)
        {
            run.Warn($"{KeyCount.Of(unsettled)} had to be sent again, and the first attempt may still arrive",
                "wait until `regatta status` is healthy before you change the imported keys");
        }

        await run.Context.PrintAsync(output => report.Write(output, run.Format()));
        return report.Code;
    }

    private Task<(PutPipelineResult Result, int Unsettled)> WriteAsync(
        Invocation run, RecordReader reader, long? bytes, CancellationToken token) => TableSession.RunAsync(
        run, "the import", "records that were already imported may be lost; import the file again from its first line",
        async (session, ending) =>
        {
            using RegattaClient client = new(run.Connection with { Session = session });
            PutPipeline pipeline = new(client, run.Table, run.Get(_concurrency)) { RetryFor = RetryFor(run), UsesBatches = true };
            PutPipelineResult result = await ProgressDisplay.RunAsync(
                run.Context, bytes, () => (reader.BytesRead, pipeline.Written),
                () => pipeline.RunAsync(reader.ReadAsync(ending), run.Get(_skip), ending));
            return (result, pipeline.Unsettled.Count);
        },
        token);

    /// <summary>A way to make the table equal to the input, and the option that selects it.</summary>
    private sealed record Mode(Flag Flag, Func<FullImport, CancellationToken, Task> RunAsync);
}
