using Regatta.Cli.Health;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Cli.Commands.Releases;

internal sealed class ReleaseProgressPoller(CommandInvocation run, TableReleaseClient table)
{
    private static readonly TimeSpan PollInterval = TimeSpan.FromSeconds(1);

    /// <summary>Prints the progress of the latest release until it ends or is stuck.</summary>
    /// <exception cref="CommandException">The release did not complete.</exception>
    public async Task PrintProgressUntilDoneAsync(ReleaseStatus status, CancellationToken token)
    {
        // Track the release by its ID, because it may end and another may start between two polls.
        long id = ReleaseSummary.GetLatestRelease(status).Id;
        string name = status.NameOf(id);
        OutputFormat format = run.GetFormat(OutputFormat.Table);
        bool shouldRedraw = format == OutputFormat.Table && run.Context.OutputIsTerminal;
        bool printsLines = !run.HasOutputFormat && !run.Context.OutputIsTerminal;
        string[] shownLines = [];
        ReleaseStatus? previous = null;
        while (status.Release == id && !status.IsStuck)
        {
            // JSON output must be a single document, so it contains only the final status.
            if (shouldRedraw || printsLines || (format != OutputFormat.Json && GetProgressKey(status) != GetProgressKey(previous)))
                await ShowAsync();
            (previous, status) = (status, await PollAsync(status, token));
        }

        await ShowAsync();
        if (status.Release == id)
            throw new CommandException(
                ExitCode.Stuck, $"release {name} is stuck",
                $"run `{table.FormatCommand("status")}` to see why, and how to end the release");
        State? outcome = status.Releases.FirstOrDefault(release => release.Id == id)?.State;
        if (outcome != State.Completed)
            throw new CommandException(
                ExitCode.Failed,
                $"release {name} was {(outcome == State.Aborted ? "aborted" : "lost or replaced before it completed")}; "
                + (outcome == State.Aborted ? "" : "a forced promotion can cause this; ") + $"see `{table.FormatCommand("status")}`");

        // The parts of the status that trigger a reprint when they change. Used only with --output.
        static (long?, string?, ReleaseVerdict?) GetProgressKey(ReleaseStatus? snapshot) =>
            (snapshot?.Log[^1].Sequence, snapshot?.Ring, snapshot?.Judgement?.Verdict);

        async Task ShowAsync()
        {
            if (printsLines)
            {
                string[] lines = new ReleaseStatusView(status, table, run.Context.Clock.GetUtcNow()).GetProgressLines();
                foreach (string line in lines.Except(shownLines))
                    await run.Context.PrintLineAsync(line);
                shownLines = lines;
                return;
            }

            await run.ClearScreenAsync();
            await table.PrintAsync(status);
        }
    }

    /// <summary>Waits until no release is in progress, and returns that status.</summary>
    /// <exception cref="CommandException">A release is stuck.</exception>
    public async Task<ReleaseStatus> WaitForIdleAsync(ReleaseStatus status, CancellationToken token)
    {
        while (status is { Release: not 0, IsStuck: false })
        {
            long id = status.Release;
            run.Context.StandardError.WriteLine($"waiting for release {status.NameOf(id)}, which is still in progress");
            while (status.Release == id && !status.IsStuck)
                status = await PollAsync(status, token);
        }

        if (table.GetInProgressError(status) is { } error)
            throw error;
        return status;
    }

    /// <summary>
    /// Polls for the next status. If the nodes are unreachable, keeps retrying until the release's last known deadline, because a release
    /// survives elections and restarts.
    /// </summary>
    private async Task<ReleaseStatus> PollAsync(ReleaseStatus last, CancellationToken token)
    {
        for (bool hasWarned = false; ;)
        {
            await Task.Delay(PollInterval, run.Context.Clock, token);
            try
            {
                ReleaseStatus status = await table.GetStatusAsync(token);
                // Ignore an older status: a lagging follower site may not know yet that the release has started.
                if (status.Revision >= last.Revision)
                    return status;
            }
            catch (RegattaException e) when (e.Kind is FailureKind.Unreachable or FailureKind.TimedOut)
            {
                if (!hasWarned)
                    run.Warn(e.Message, "retrying until the release's deadline");
                hasWarned = true;
            }

            if (run.Context.Clock.GetUtcNow().ToUnixTimeMilliseconds() >= last.DeadlineMs)
                throw new CommandException(
                    ExitCode.OutcomeUnknown,
                    $"the outcome of release {last.NameOf(last.Release)} is unknown: "
                    + "no node reported a current status before the release's deadline; "
                    + $"check with `{table.FormatCommand("status")}`");
        }
    }
}
