using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Platform;
using Regatta.Replication.Pull;

namespace Regatta.Server;

/// <summary>Runs a background task in a loop: once at the start, then whenever a signal is raised or a delay has passed.</summary>
internal static partial class WorkLoop
{
    private static readonly TimeSpan RetryDelay = TimeSpan.FromSeconds(1);

    /// <summary>Calls <c>pass</c> repeatedly until cancelled. Errors go to the log and to <see cref="FailingLoops"/>.</summary>
    /// <param name="pass">Does the work once, and returns the maximum time to wait before the next pass.</param>
    /// <param name="signals">Raising any of these signals starts the next pass early.</param>
    public static Task RunAsync(
        Func<CancellationToken, Task<TimeSpan>> pass, WakeAllSignal[] signals, TimeProvider time, ILogger logger,
        CancellationToken stopping) =>
        RunAsync((_, token) => pass(token), signals, time, logger, stopping);

    /// <summary>Also starts the next pass on a change in a source that the pass registered with its <c>ChangeWaiter</c>.</summary>
    public static async Task RunAsync(
        Func<ChangeWaiter, CancellationToken, Task<TimeSpan>> pass, WakeAllSignal[] signals, TimeProvider time, ILogger logger,
        CancellationToken stopping)
    {
        object loop = new();
        while (!stopping.IsCancellationRequested)
        {
            ChangeWaiter waiter = new();
            waiter.Register(signals);
            TimeSpan delay = RetryDelay;
            try
            {
                delay = await pass(waiter, stopping);
                FailingLoops.RecordPass(loop, error: null);
            }
            catch (Exception e)
            {
                FailingLoops.RecordPass(loop, e);
                if (!stopping.IsCancellationRequested)
                    LogFailed(logger, IsExpected(e) ? LogLevel.Warning : LogLevel.Error, e);
            }

            await waiter.WaitAsync(time.Align(delay), time, stopping);
        }

        FailingLoops.RecordPass(loop, error: null);
    }

    public static Task RunAsync(
        Func<CancellationToken, Task> pass, TimeSpan interval, TimeProvider time, ILogger logger, CancellationToken stopping) => RunAsync(
        async token =>
        {
            long startedAt = time.GetTimestamp();
            await pass(token);
            return TimeSpan.FromTicks(Math.Max(TimeSpan.TicksPerMillisecond, (interval - time.GetElapsedTime(startedAt)).Ticks));
        },
        [], time, logger, stopping);

    /// <summary>
    /// Runs loops side by side. If one fails, this cancels the others and fails, too. <c>Task.WhenAll</c> alone would hide the failure for
    /// as long as another loop runs.
    /// </summary>
    public static async Task RunAllAsync(Func<CancellationToken, Task>[] loops, CancellationToken stopping)
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(stopping);
        await Task.WhenAll(loops.Select(async loop =>
        {
            try
            {
                await loop(cancellation.Token);
            }
            catch
            {
                await cancellation.CancelAsync();
                throw;
            }
        }));
    }

    // These failures occur in normal operation. Any other exception indicates a bug or damaged data.
    private static bool IsExpected(Exception e) =>
        e is ServerException or LeaderSiteException or TableClosedException or IOException or OperationCanceledException;

    [LoggerMessage(Message = "Background work failed; the node tries again")]
    private static partial void LogFailed(ILogger logger, LogLevel level, Exception e);
}
