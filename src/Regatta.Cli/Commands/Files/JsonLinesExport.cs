using System.Globalization;
using Regatta.Cli.Bulk;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Commands.Files;

/// <summary>Writes keys and values at one revision as JSON lines, which <c>regatta import</c> reads.</summary>
internal static class JsonLinesExport
{
    /// <summary>Exports the requested keys, except those with a lease.</summary>
    /// <param name="path">The file to write, or <c>-</c> for standard output.</param>
    public static async Task RunAsync(CommandInvocation run, RangeRequest request, string path, CancellationToken token)
    {
        using RegattaClient client = new(LongRunningCall.WithStepTimeout(run));
        Exporter exporter = new(client, request);
        if (path != "-")
            await WriteToFileAsync(exporter, path, run.Context, token);
        else if (run.Context.OutputIsTerminal)
            await exporter.WriteAsync(run.Context.Output, token);
        else
            await WriteWithProgressAsync(exporter, run.Context.Output, run.Context, token);
        if (exporter.SkippedLeasedKeyCount > 0)
            run.Warn($"ignoring {AffectedKeyCount.Format(exporter.SkippedLeasedKeyCount)} with a lease");
        run.Context.StandardError.WriteLine(string.Create(CultureInfo.InvariantCulture,
            $"exported {exporter.RecordCount} records of table {run.Table} at revision {exporter.Revision}"));
    }

    private static async Task WriteToFileAsync(Exporter exporter, string path, CommandContext context, CancellationToken token)
    {
        using AtomicFileWriter target = AtomicFileWriter.Create(path);
        await WriteWithProgressAsync(exporter, target.Stream, context, token);
        target.Commit();
    }

    private static Task<bool> WriteWithProgressAsync(Exporter exporter, Stream target, CommandContext context, CancellationToken token) =>
        ProgressDisplay.RunAsync(context, total: null, () => (0, exporter.RecordCount), async () =>
        {
            await exporter.WriteAsync(target, token);
            return true;
        });

    private sealed class Exporter(RegattaClient client, RangeRequest request)
    {
        private long _recordCount;

        public long RecordCount => Interlocked.Read(ref _recordCount);

        /// <summary>Leased keys are not exported, because their imported copies would never expire.</summary>
        public long SkippedLeasedKeyCount { get; private set; }

        public ulong Revision { get; private set; }

        public async Task WriteAsync(Stream target, CancellationToken token)
        {
            BufferedOutput output = new(target);
            await foreach (RangeResponse page in client.Kv.IterateAsync(request, token))
            {
                Revision = page.Header?.Revision ?? 0;
                SkippedLeasedKeyCount += page.Kvs.Count(static pair => pair.Lease != 0);
                foreach (KeyValue pair in page.Kvs.Where(static pair => pair.Lease == 0))
                {
                    KeyValueJson.Write(output, pair, withValue: true, withRevisions: false);
                    output.WriteRaw("\n"u8, newLine: false);
                    Interlocked.Increment(ref _recordCount);
                    await output.FlushIfFullAsync(token);
                }
            }
            await output.FlushAsync(token);
        }
    }
}
