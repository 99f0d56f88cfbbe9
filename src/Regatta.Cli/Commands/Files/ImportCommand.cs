using System.CommandLine;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Commands.Files;

/// <summary><c>regatta import</c>: imports keys and values from JSON lines, one put per record.</summary>
internal static class ImportCommand
{
    public static Command Create(CommonOptions common)
    {
        Positional<string> file = new(
            "FILE", "JSON lines of the form {\"key\": ..., \"value\": ...}; use key_b64 and value_b64 for base64. - is standard input.");
        ValueOption<int> concurrency = new("--concurrency", "N",
            "Maximum number of concurrent writes, from 1 to 1000. At most 4 MiB are in flight.", defaultValue: 64);
        Flag skip = new("--continue", "Report and skip records that are malformed or rejected. The exit code is then 1.");
        ValueOption<long> from = new("--from-line", "LINE", "Start at this line.", defaultValue: 1);
        ValueOption<string> retryFor = new("--retry-for", "DURATION",
            "How long to retry a record when the site stops answering, as in an election. The record may then be written twice.", "1m");
        Command command = new("import",
            "Write the records of a file from `regatta export`, one write per record. Stops at the first error and prints its line number. "
                + "Records with the same key are written in order.")
        {
            file, concurrency, skip, from, retryFor, common.Message, common.Table,
        };
        return common.Runs(common.Connected(command), async (run, token) =>
        {
            if (run.Get(concurrency) is < 1 or > 1000)
                throw CommandException.Usage("--concurrency must be from 1 to 1000");
            if (run.Get(from) < 1)
                throw CommandException.Usage("--from-line must be 1 or more");
            string source = run.Get(file);
            await using Stream input = source == "-" ? run.Context.Input : UserFile.OpenRead(source);
            RecordReader reader = new(input, run.Get(from), run.Get(skip));
            // The client restarts its session when the table has lost earlier writes. The import cannot succeed after that.
            using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(token);
            using RegattaClient client = new(run.Connection with { SessionRestarted = _ => ending.Cancel() });
            PutPipeline pipeline = new(client, run.Table, run.Get(concurrency))
            {
                RetryFor = Duration.Parse(run.Get(retryFor), retryFor.Name),
            };
            PutPipelineResult result = await ProgressDisplay.RunAsync(
                run.Context,
                input.CanSeek ? input.Length : null,
                () => (reader.BytesRead, pipeline.Written),
                () => pipeline.RunAsync(reader.ReadAsync(ending.Token), run.Get(skip), ending.Token));
            if (ending.IsCancellationRequested && !token.IsCancellationRequested)
                throw RecordsLost(run.Table);
            if (!result.Cancelled && run.Get(from) > Math.Max(reader.Lines, 1))
                throw CommandException.Usage($"--from-line is too high: the input ends at line {reader.Lines}; nothing was written");
            LoadReport report = new(result, reader);
            report.Explain(run.Context.Error, source == "-" ? "standard input" : source, run.Get(skip));
            if (result.Failed == 0 && pipeline.Unsettled.Count > 0)
            {
                run.Warn($"{KeyCount.Of(pipeline.Unsettled.Count)} had to be sent again, and the first attempt may still arrive",
                    "wait until `regatta status` is healthy before you change the imported keys");
            }

            await run.Context.PrintAsync(output => report.Write(output, run.Format()));
            return report.Code;
        });
    }

    private static CommandException RecordsLost(string table) => new(
        ExitCode.Failed,
        $"records that were already imported may be lost, because table {table} was recreated, restored or recovered during the import",
        "the table may now have only some of the records; import the file again from its first line");
}
