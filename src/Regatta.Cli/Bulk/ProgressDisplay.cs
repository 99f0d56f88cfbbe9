using System.Globalization;
using Regatta.Cli.Running;
using Spectre.Console;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Shows the progress of long work on standard error: a bar on a terminal, and an occasional line otherwise. Short work shows nothing.
/// </summary>
internal static class ProgressDisplay
{
    private static readonly TimeSpan RefreshInterval = TimeSpan.FromMilliseconds(100);
    private static readonly TimeSpan DelayBeforeBar = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan PlainTextInterval = TimeSpan.FromSeconds(15);

    /// <param name="total">The total units of work, or null if unknown.</param>
    /// <param name="getCompleted">Returns the number of units completed. Called concurrently with the operation.</param>
    /// <param name="describe">Returns the text to show next to the bar. Called concurrently with the operation.</param>
    /// <param name="work">Must not ask questions, write to a terminal, or show progress itself.</param>
    public static async Task<T> RunAsync<T>(
        CommandContext command, long? total, Func<long> getCompleted, Func<string> describe, Func<Task<T>> work)
    {
        // The display starts first, because the work may run for long before it yields.
        using CancellationTokenSource finished = new();
        Task displayTask = command.IsStderrTerminal
            ? DrawBarAsync(command, total, getCompleted, describe, finished.Token)
            : PrintProgressLinesAsync(command, total, getCompleted, describe, finished.Token);
        try
        {
            return await work();
        }
        finally
        {
            await finished.CancelAsync();
            await displayTask.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    public static Task<T> RunAsync<T>(CommandContext command, Func<string> describe, Func<Task<T>> work) =>
        RunAsync(command, total: null, static () => 0, describe, work);

    public static Task<T> RunAsync<T>(
        CommandContext command, long? total, Func<(long Done, long Records)> getProgress, Func<Task<T>> work) =>
        RunAsync(
            command, total, () => getProgress().Done,
            () => string.Create(CultureInfo.InvariantCulture, $"{getProgress().Records:N0} records"), work);

    private static ProgressColumn[] CreateColumns(bool hasTotal)
    {
        if (hasTotal)
            return [new TaskDescriptionColumn(), new ProgressBarColumn(), new PercentageColumn(), new RemainingTimeColumn()];
        return [new SpinnerColumn(Spinner.Known.Line), new TaskDescriptionColumn(), new ElapsedTimeColumn()];
    }

    private static async Task PrintProgressLinesAsync(
        CommandContext command, long? total, Func<long> getCompleted, Func<string> describe, CancellationToken finished)
    {
        long startedAt = command.Clock.GetTimestamp();
        while (await WaitForNextTickAsync(PlainTextInterval, command.Clock, finished))
        {
            string percent = total > 0 ? string.Create(CultureInfo.InvariantCulture, $"{getCompleted() * 100 / total}%, ") : "";
            command.StandardError.WriteLine(string.Create(
                CultureInfo.InvariantCulture,
                $"progress: {describe()} ({percent}{command.Clock.GetElapsedTime(startedAt).TotalSeconds:F0}s)"));
        }
    }

    private static async Task DrawBarAsync(
        CommandContext command, long? total, Func<long> getCompleted, Func<string> describe, CancellationToken finished)
    {
        if (!await WaitForNextTickAsync(DelayBeforeBar, command.Clock, finished))
            return;
        Progress progress =
            new Progress(CreateConsole(command), command.Clock) { AutoClear = true }.Columns(CreateColumns(total is not null));
        await progress.StartAsync(async context =>
        {
            ProgressTask bar = context.AddTask(Markup.Escape(describe()), maxValue: Math.Max(1, total ?? 1));
            bar.IsIndeterminate = total is null;
            do
            {
                bar.Description = Markup.Escape(describe());
                if (total is not null)
                    bar.Value = getCompleted();
            }
            while (await WaitForNextTickAsync(RefreshInterval, command.Clock, finished));
        });
    }

    private static async Task<bool> WaitForNextTickAsync(TimeSpan delay, TimeProvider clock, CancellationToken finished)
    {
        await Task.Delay(delay, clock, finished).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return !finished.IsCancellationRequested;
    }

    private static IAnsiConsole CreateConsole(CommandContext command) => AnsiConsole.Create(new AnsiConsoleSettings
    {
        Out = new AnsiConsoleOutput(command.StandardError),
        Ansi = AnsiSupport.Yes,
        Interactive = InteractionSupport.Yes,
        ColorSystem = command.IsColorDisabled ? ColorSystemSupport.NoColors : ColorSystemSupport.Standard,
    });
}
