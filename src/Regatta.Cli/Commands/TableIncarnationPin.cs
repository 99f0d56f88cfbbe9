using Regatta.Cli.Running;
using Regatta.Client;

namespace Regatta.Cli.Commands;

/// <summary>Keeps a command of many calls from writing to a table that has replaced the one it began with.</summary>
internal static class TableIncarnationPin
{
    /// <param name="activity">Such as "the import".</param>
    /// <param name="hint">What to do if the table was replaced.</param>
    /// <param name="work">Must make all its calls in the given session. Its token is cancelled when a node refuses that.</param>
    public static async Task<T> RunAsync<T>(
        CommandInvocation run, string activity, string hint, Func<Session, CancellationToken, Task<T>> work, CancellationToken token)
    {
        using CancellationTokenSource sessionRejected = new();
        using CancellationTokenSource linkedCts = CancellationTokenSource.CreateLinkedTokenSource(token, sessionRejected.Token);
        // A session from --session fails the first such call too.
        Task<T> workTask = work(run.ConnectionOptions.Session ?? Session.BeginWithStickyFailure(sessionRejected.Cancel), linkedCts.Token);
        await ((Task)workTask).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        if (sessionRejected.IsCancellationRequested)
        {
            throw new CommandException(
                ExitCode.Failed, $"table {run.Table} was recreated, restored or recovered during {activity}, which has stopped", hint);
        }

        return await workTask;
    }
}
