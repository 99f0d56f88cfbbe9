using System.CommandLine;
using Grpc.Core;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;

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
        ValueOption<string> positionFile = new("--position-file", "FILE",
            "Keep the position of the last printed revision in this file, and continue there at the next start. "
                + "After a crash, the last revisions can be printed again. --from-revision counts only while the file does not exist. "
                + "Lines in a pipe count as printed. So if their reader can fail, put the last position that it has handled into the "
                + "file before each start; -o jsonl prints positions.");
        Command command = new("watch",
            "Print every change of a key or range in order, until Ctrl-C. If a node fails, the watch continues at the next endpoint, "
                + "at the same site or another. Each line shows the revision, PUT or DELETE, key and value, separated by tabs; "
                + "use -o jsonl in scripts. That adds each revision's time, author and message, and marks its last line.")
        {
            from, prevKv, positionFile,
        };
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
                RevisionInfo = format == OutputFormat.JsonLines,
            };
            WatchPositionFile? file = run.Get(positionFile) is { } path ? new(path) : null;
            if (file is not null)
                await file.ResumeAsync(request, run.Client, token);
            StaleWatchWarning staleWarning = new(run);
            BufferedOutput output = new(run.Context.Output);
            WatchEventPrinter printer = new(output, format);
            using ITimer silence = run.Context.Clock.CreateTimer(_ => WarnOfSilence(run), null, SilenceLimit, Timeout.InfiniteTimeSpan);
            try
            {
                await foreach (WatchResponse message in run.Client.Kv.WatchAsync(request, token))
                {
                    silence.Change(Timeout.InfiniteTimeSpan, Timeout.InfiniteTimeSpan);
                    staleWarning.WarnIfStale(message);
                    printer.Print(message);
                    await output.FlushAsync(token);
                    if (!printer.IsInsideRevision)
                        file?.Save(message.Position);
                    silence.Change(SilenceLimit, Timeout.InfiniteTimeSpan);
                }
            }
            catch (OperationCanceledException) when (token.IsCancellationRequested)
            {
                // Ctrl-C is the normal way to end a watch.
            }
            catch (RegattaException e) when (request.Position.Length > 0 && IsPositionLost(e))
            {
                throw new CommandException(
                    ExitCode.Failed, e.Message,
                    $"this table lacks the position in {run.Get(positionFile)}, or that is another table's; "
                        + "to start again, read the keys, delete the file, and pass --from-revision");
            }
        });
    }

    private static bool IsPositionLost(RegattaException error) => error.Status is StatusCode.OutOfRange or StatusCode.FailedPrecondition;

    private static void WarnOfSilence(CommandInvocation run) => run.Warn(
        $"the watch has waited {SilenceLimit.TotalSeconds}s for a node that answers and has reached its revision", "see `regatta status`");
}
