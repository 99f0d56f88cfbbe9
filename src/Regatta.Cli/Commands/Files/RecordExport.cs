using System.Globalization;
using Regatta.Cli.Bulk;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Commands.Files;

/// <summary>Writes keys and values at one revision as JSON lines, which <c>regatta import</c> reads.</summary>
internal static class RecordExport
{
    /// <summary>Exports the requested keys, except those with a lease.</summary>
    /// <param name="path">The file to write, or <c>-</c> for standard output.</param>
    public static async Task RunAsync(Invocation run, RangeRequest request, string path, CancellationToken token)
    {
        using RegattaClient client = new(LongCall.ForSteps(run));
        Dump dump = new(client, request);
        if (path != "-")
            await ToFileAsync(dump, path, run.Context, token);
        else if (run.Context.OutputIsTerminal)
            await dump.WriteAsync(run.Context.Output, token);
        else
            await WriteWithProgressAsync(dump, run.Context.Output, run.Context, token);
        if (dump.Leased > 0)
            run.Warn($"ignoring {KeyCount.Of(dump.Leased)} with a lease");
        await run.Context.Error.WriteLineAsync(string.Create(CultureInfo.InvariantCulture,
            $"exported {dump.Records} records of table {run.Table} at revision {dump.Revision}"));
    }

    private static async Task ToFileAsync(Dump dump, string path, CommandContext context, CancellationToken token)
    {
        using AtomicFile target = AtomicFile.Create(path);
        await WriteWithProgressAsync(dump, target.Stream, context, token);
        target.Commit();
    }

    private static Task<bool> WriteWithProgressAsync(Dump dump, Stream target, CommandContext context, CancellationToken token) =>
        ProgressDisplay.RunAsync(context, total: null, () => (0, dump.Records), async () =>
        {
            await dump.WriteAsync(target, token);
            return true;
        });

    /// <summary>One run of the export: writes the pairs to a stream and counts them.</summary>
    private sealed class Dump(RegattaClient client, RangeRequest request)
    {
        private long _records;

        public long Records => Interlocked.Read(ref _records);

        /// <summary>
        /// The number of leased keys that were skipped. They are not exported because their imported copies would never expire.
        /// </summary>
        public long Leased { get; private set; }

        public ulong Revision { get; private set; }

        public async Task WriteAsync(Stream target, CancellationToken token)
        {
            OutputSink output = new(target);
            await foreach (RangeResponse page in client.Kv.IterateAsync(request, token))
            {
                Revision = page.Header?.Revision ?? 0;
                Leased += page.Kvs.Count(static pair => pair.Lease != 0);
                foreach (KeyValue pair in page.Kvs.Where(static pair => pair.Lease == 0))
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
