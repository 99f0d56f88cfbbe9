using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Protocol.V1;
using KeyValue = Regatta.Protocol.Mvcc.KeyValue;

namespace Regatta.Cli.Commands.Kv;

internal static class KvWatchCommand
{
    // Three missed progress notifications. The client library reconnects without a word.
    private static readonly TimeSpan SilenceLimit = TimeSpan.FromSeconds(30);

    public static Command Create(CommonCliOptions common)
    {
        ValueOption<ulong> from = new("--from-revision", "REVISION",
            "Start at this revision, which must still be in the changelog. By default, only new changes are printed.");
        Flag prevKv = new("--prev-kv",
            "Also print the replaced value, as a fifth column. A value that has left the changelog is printed as (not kept), "
                + "in JSON as a prev_kv with version 0.");
        Command command = new("watch",
            "Print every change of a key or range in order, until Ctrl-C. If a node fails, the watch continues at the next endpoint, "
                + "at the same site or another. Each line shows the revision, PUT or DELETE, key and value, separated by tabs; "
                + "use -o jsonl in scripts.") { from, prevKv };
        KeySelectionOptions keyOptions = new(command, isReadOnly: true);
        return common.SetAction(command, async (run, token) =>
        {
            OutputFormat format = run.GetFormat();
            if (format is OutputFormat.Json or OutputFormat.Table)
                throw CommandException.UsageError(
                    "watch prints continuously and does not support -o json or -o table", "use -o jsonl or -o simple");
            KeySelection keys = keyOptions.GetSelection(run);
            CreateWatch request = new()
            {
                Table = run.TableNameUtf8,
                Key = keys.Key,
                RangeEnd = keys.RangeEnd,
                StartRevision = run.Get(from),
                PrevKv = run.Get(prevKv),
                Progress = true,
            };
            StaleWatchWarning staleWarning = new(run);
            BufferedOutput output = new(run.Context.Output);
            using ITimer silence = run.Context.Clock.CreateTimer(_ => WarnOfSilence(run), null, SilenceLimit, Timeout.InfiniteTimeSpan);
            try
            {
                await foreach (WatchResponse message in run.Client.Kv.WatchAsync(request, token))
                {
                    silence.Change(Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
                    staleWarning.WarnIfStale(message);
                    foreach (WatchEvent change in message.Events)
                        Print(output, format, change);
                    await output.FlushAsync(token);
                    silence.Change(SilenceLimit, Timeout.InfiniteTimeSpan);
                }
            }
            catch (OperationCanceledException) when (token.IsCancellationRequested)
            {
                // Ctrl-C is the normal way to end a watch.
            }
        });
    }

    private static void WarnOfSilence(CommandInvocation run) => run.Warn(
        $"the watch has waited {SilenceLimit.TotalSeconds}s for a node that answers and has reached its revision", "see `regatta status`");

    private static void Print(BufferedOutput output, OutputFormat format, WatchEvent change)
    {
        bool isPut = change.Type == WatchEvent.Types.Type.Put;
        if (format == OutputFormat.JsonLines)
        {
            KeyValueJson.WriteNumber(output, "{\"revision\":"u8, change.Kv.ModRevision);
            output.WriteRaw(isPut ? ",\"type\":\"put\",\"kv\":"u8 : ",\"type\":\"delete\",\"kv\":"u8, newLine: false);
            KeyValueJson.Write(output, change.Kv, withValue: isPut, withRevisions: isPut);
            if (change.PrevKv is { } previous)
            {
                output.WriteRaw(",\"prev_kv\":"u8, newLine: false);
                KeyValueJson.Write(output, previous, withValue: IsValueRetained(previous), withRevisions: true);
            }

            output.WriteRaw("}"u8, newLine: true);
        }
        else
        {
            string value = isPut ? "\t" + ByteEscaping.Escape(change.Kv.Value.Span) : "";
            string previousValue = "";
            if (change.PrevKv is { } previous)
            {
                string separator = isPut ? "\t" : "\t\t";
                previousValue = separator + (IsValueRetained(previous) ? ByteEscaping.Escape(previous.Value.Span) : "(not kept)");
            }

            output.WriteLine(
                $"{change.Kv.ModRevision}\t{(isPut ? "PUT" : "DELETE")}\t{ByteEscaping.Escape(change.Kv.Key.Span)}{value}{previousValue}");
        }
    }

    private static bool IsValueRetained(KeyValue previous) => previous.Version > 0;
}
