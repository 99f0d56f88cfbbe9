using System.Globalization;
using Regatta.Cli.Running;
using Spectre.Console;

namespace Regatta.Cli.Bulk;

/// <summary>Shows a progress bar on standard error during a long operation. Shows nothing if standard error is not a terminal.</summary>
internal static class ProgressDisplay
{
    private static readonly TimeSpan Period = TimeSpan.FromMilliseconds(100);

    /// <summary>Runs an operation, and shows a progress bar until it finishes.</summary>
    /// <param name="command">Provides the terminal on which the progress bar is drawn.</param>
    /// <param name="total">The total units of work, or null if unknown.</param>
    /// <param name="done">Returns the number of units completed. Called concurrently with the operation.</param>
    /// <param name="describe">Returns the text to show next to the bar. Called concurrently with the operation.</param>
    /// <param name="work">The operation to run.</param>
    public static Task<T> RunAsync<T>(CommandContext command, long? total, Func<long> done, Func<string> describe, Func<Task<T>> work)
    {
        if (!command.ErrorIsTerminal)
            return work();
        return new Progress(ConsoleFor(command), command.Clock) { AutoClear = true }
            .Columns(Columns(total is not null))
            .StartAsync(context => FollowAsync(context, command.Clock, total, done, describe, work));
    }

    /// <summary>Runs an operation, and shows a progress bar with the number of records processed.</summary>
    public static Task<T> RunAsync<T>(CommandContext command, long? total, Func<(long Done, long Records)> state, Func<Task<T>> work) =>
        RunAsync(
            command, total, () => state().Done, () => string.Create(CultureInfo.InvariantCulture, $"{state().Records:N0} records"), work);

    private static ProgressColumn[] Columns(bool bounded) => bounded
        ? [new TaskDescriptionColumn(), new ProgressBarColumn(), new PercentageColumn(), new RemainingTimeColumn()]
        : [new SpinnerColumn(Spinner.Known.Line), new TaskDescriptionColumn(), new ElapsedTimeColumn()];

    private static async Task<T> FollowAsync<T>(
        ProgressContext context, TimeProvider clock, long? total, Func<long> done, Func<string> describe, Func<Task<T>> work)
    {
        ProgressTask bar = context.AddTask(describe(), maxValue: Math.Max(1, total ?? 1));
        bar.IsIndeterminate = total is null;
        Task<T> running = work();
        while (!running.IsCompleted)
        {
            bar.Description = describe();
            if (total is not null)
                bar.Value = done();
            await Task.WhenAny(running, Task.Delay(Period, clock));
        }
        return await running;
    }

    private static IAnsiConsole ConsoleFor(CommandContext command) => AnsiConsole.Create(new AnsiConsoleSettings
    {
        Out = new AnsiConsoleOutput(command.Error),
        Ansi = AnsiSupport.Yes,
        Interactive = InteractionSupport.Yes,
        ColorSystem = command.WithoutColors ? ColorSystemSupport.NoColors : ColorSystemSupport.Standard,
    });
}
