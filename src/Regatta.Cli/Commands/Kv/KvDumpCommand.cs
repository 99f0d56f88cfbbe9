using System.CommandLine;
using System.Globalization;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Commands.Kv;

/// <summary><c>regatta kv dump</c>: exports a table at one revision as JSON lines, which <c>kv load</c> reads.</summary>
internal static class KvDumpCommand
{
    public static Command Create(CommonOptions common)
    {
        Positional<string> file = new(
            "FILE", "Output file, created only when the dump is complete; - is standard output.")
        { DefaultValueFactory = _ => "-" };
        ValueOption<string?> prefix = new("--prefix", "PREFIX", "Dump only the keys with this prefix.");
        Flag local = new("--local", "Read the node's own state. Without this option the dump is linearizable.");
        Flag escaped = BytesArgument.MakeEscapedOption();
        Command command = new("dump",
            "Write all keys and values at one revision as JSON lines, which `kv load` reads. Identical tables give identical files.")
        {
            file, prefix, local, escaped,
        };
        return common.Runs(command, async (run, token) =>
        {
            KeySelection keys = KeySelection.Prefix(BytesArgument.Parse(run.Get(prefix) ?? "", "--prefix", run.Get(escaped)));
            RangeRequest request = new()
            {
                Table = run.TableBytes,
                Key = keys.Key,
                RangeEnd = keys.RangeEnd,
                Linearizable = !run.Get(local),
            };
            Dump dump = new(run.Client, request);
            if (run.Get(file) is { } path && path != "-")
                await ToFileAsync(dump, path, run.Context, token);
            else
                await dump.WriteAsync(run.Context.Output, token);
            await run.Context.Error.WriteLineAsync(string.Create(CultureInfo.InvariantCulture,
                $"dumped {dump.Records} records of table {run.Table} at revision {dump.Revision}"));
        });
    }

    private static async Task ToFileAsync(Dump dump, string path, CommandContext context, CancellationToken token)
    {
        using AtomicFile target = AtomicFile.Create(path);
        await ProgressDisplay.RunAsync(context, total: null, () => (0, dump.Records), async () =>
        {
            await dump.WriteAsync(target.Stream, token);
            return true;
        });
        target.Commit();
    }

    /// <summary>One run of the export: writes the pairs to a stream and counts them.</summary>
    private sealed class Dump(RegattaClient client, RangeRequest request)
    {
        private long _records;

        public long Records => Interlocked.Read(ref _records);

        public ulong Revision { get; private set; }

        public async Task WriteAsync(Stream target, CancellationToken token)
        {
            OutputSink output = new(target);
            await foreach (RangeResponse page in client.Kv.IterateAsync(request, token))
            {
                Revision = page.Header?.Revision ?? 0;
                foreach (KeyValue pair in page.Kvs)
                {
                    KeyValueJson.Write(output, pair, withValue: true, withRevisions: false);
                    output.WriteRaw("\n"u8, newLine: false);
                    Interlocked.Increment(ref _records);
                    await output.FlushIfFullAsync(token);
                }
            }
            await output.FlushAsync(token);
        }
    }
}
