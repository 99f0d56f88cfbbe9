using System.CommandLine;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Commands.Kv;

/// <summary><c>regatta kv load</c>: imports keys and values from JSON lines, one put per record.</summary>
internal static class KvLoadCommand
{
    public static Command Create(CommonOptions common)
    {
        Positional<string> file = new(
            "FILE", "JSON lines, each {\"key\": ..., \"value\": ...}, or key_b64 and value_b64 with base64; - is standard input.");
        ValueOption<int> concurrency = new("--concurrency", "N",
            "Maximum concurrent writes, 1 to 1000; fewer if their keys and values exceed 4 MiB together.", defaultValue: 64);
        Flag skip = new("--continue", "Skip refused and malformed records. They are reported, and the exit code is 1.");
        ValueOption<long> from = new("--from-line", "LINE", "Start at this line.", defaultValue: 1);
        Command command = new("load",
            "Write the records of a file, one put per record. Stops at the first error and prints its line. "
                + "Records of one key keep their order.")
        {
            file, concurrency, skip, from, common.Message,
        };
        return common.Runs(command, async (run, token) =>
        {
            if (run.Get(concurrency) is < 1 or > 1000)
                throw CommandException.Usage("--concurrency must be from 1 to 1000");
            if (run.Get(from) < 1)
                throw CommandException.Usage("--from-line must be 1 or more");
            string source = run.Get(file);
            await using Stream input = source == "-" ? run.Context.Input : UserFile.OpenRead(source);
            RecordReader reader = new(input, run.Get(from), run.Get(skip));
            PutPipeline pipeline = new(run.Client, run.Table, run.Get(concurrency));
            PutPipelineResult result = await ProgressDisplay.RunAsync(
                run.Context,
                input.CanSeek ? input.Length : null,
                () => (reader.BytesRead, pipeline.Written),
                () => pipeline.RunAsync(reader.ReadAsync(token), run.Get(skip), token));
            LoadReport report = new(result, reader);
            report.Explain(run.Context.Error, source == "-" ? "standard input" : source, run.Get(skip));
            await run.Context.PrintAsync(output => report.Write(output, run.Format()));
            return report.Code;
        });
    }
}
