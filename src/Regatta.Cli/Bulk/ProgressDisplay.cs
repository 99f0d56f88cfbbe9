using System.Globalization;
using Regatta.Cli.Running;
using Spectre.Console;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Shows the progress of long work on standard error: a bar on a terminal, and an occasional line otherwise. Short work shows nothing.
/// </summary>
internal static class ProgressDisplay
{
    private static readonly TimeSpan Period = TimeSpan.FromMilliseconds(100);
    private static readonly TimeSpan BarDelay = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan LinePeriod = TimeSpan.FromSeconds(15);

    /// <summary>Runs an operation, and shows its progress until it finishes.</summary>
    /// <param name="command">Provides the terminal on which the progress bar is drawn.</param>
    /// <param name="total">The total units of work, or null if unknown.</param>
    /// <param name="done">Returns the number of units completed. Called concurrently with the operation.</param>
    /// <param name="describe">Returns the text to show next to the bar. Called concurrently with the operation.</param>
    /// <param name="work">The operation to run. It must not ask questions, write to a terminal, or show progress itself.</param>
    public static async Task<T> RunAsync<T>(CommandContext command, long? total, Func<long> done, Func<string> describe, Func<Task<T>> work)
    {
        // The display starts first, because the work may run for long before it yields.
        using CancellationTokenSource finished = new();
        Task showing = command.ErrorIsTerminal
            ? DrawBarAsync(command, total, done, describe, finished.Token)
            : PrintLinesAsync(command, total, done, describe, finished.Token);
        try
        {
            return await work();
        }
        finally
        {
            await finished.CancelAsync();
            await showing.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    /// <summary>Runs an operation of unknown length, and shows its description and the elapsed time.</summary>
    public static Task<T> RunAsync<T>(CommandContext command, Func<string> describe, Func<Task<T>> work) =>
        RunAsync(command, total: null, static () => 0, describe, work);

    /// <summary>Runs an operation, and shows the number of records processed.</summary>
    public static Task<T> RunAsync<T>(CommandContext command, long? total, Func<(long Done, long Records)> state, Func<Task<T>> work) =>
        RunAsync(
            command, total, () => state().Done, () => string.Create(CultureInfo.InvariantCulture, $"{state().Records:N0} records"), work);

    private static ProgressColumn[] Columns(bool bounded) => bounded
        ? [new TaskDescriptionColumn(), new ProgressBarColumn(), new PercentageColumn(), new RemainingTimeColumn()]
        : [new SpinnerColumn(Spinner.Known.Line), new TaskDescriptionColumn(), new ElapsedTimeColumn()];

    private static async Task PrintLinesAsync(
        CommandContext command, long? total, Func<long> done, Func<string> describe, CancellationToken finished)
    {
        long started = command.Clock.GetTimestamp();
        while (await KeepsRunningAsync(LinePeriod, command.Clock, finished))
        {
            string share = total > 0 ? string.Create(CultureInfo.InvariantCulture, $"{done() * 100 / total}%, ") : "";
            await command.Error.WriteLineAsync(string.Create(
                CultureInfo.InvariantCulture, $"progress: {describe()} ({share}{command.Clock.GetElapsedTime(started).TotalSeconds:F0}s)"));
        }
    }

    private static async Task DrawBarAsync(
        CommandContext command, long? total, Func<long> done, Func<string> describe, CancellationToken finished)
    {
        if (!await KeepsRunningAsync(BarDelay, command.Clock, finished))
            return;
        Progress progress = new Progress(ConsoleFor(command), command.Clock) { AutoClear = true }.Columns(Columns(total is not null));
        await progress.StartAsync(async context =>
        {
            ProgressTask bar = context.AddTask(Markup.Escape(describe()), maxValue: Math.Max(1, total ?? 1));
            bar.IsIndeterminate = total is null;
            do
            {
                bar.Description = Markup.Escape(describe());
                if (total is not null)
                    bar.Value = done();
            }
            while (await KeepsRunningAsync(Period, command.Clock, finished));
        });
    }

    private static async Task<bool> KeepsRunningAsync(TimeSpan delay, TimeProvider clock, CancellationToken finished)
    {
        await Task.Delay(delay, clock, finished).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return !finished.IsCancellationRequested;
    }

    private static IAnsiConsole ConsoleFor(CommandContext command) => AnsiConsole.Create(new AnsiConsoleSettings
    {
        Out = new AnsiConsoleOutput(command.Error),
        Ansi = AnsiSupport.Yes,
        Interactive = InteractionSupport.Yes,
        ColorSystem = command.WithoutColors ? ColorSystemSupport.NoColors : ColorSystemSupport.Standard,
    });
}
