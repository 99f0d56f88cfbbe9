using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Cli.Commands.Releases;

/// <summary><c>regatta release status</c> and <c>log</c>.</summary>
internal static class ProgressCommands
{
    private static readonly TimeSpan PollInterval = TimeSpan.FromSeconds(1);

    public static Command Status(CommonOptions common)
    {
        Positional<string> name = StagedTable.MakeArgument();
        Flag watch = new("--watch", "Follow the latest release until it ends. Exits with 0 if it completed, or 1 if it was aborted.", "-w");
        Command command = new("status", "Show the latest release: its rings and sites, the evidence, and what to do next.") { name, watch };
        return common.Runs(command, async (run, token) =>
        {
            StagedTable table = new(run, run.Get(name));
            ReleaseStatus status = await table.StatusAsync(token);
            await (run.Get(watch) ? WatchAsync(run, table, status, token) : table.PrintAsync(status));
        });
    }

    public static Command Log(CommonOptions common)
    {
        Positional<string> name = StagedTable.MakeArgument();
        Command command = new("log", "Show the last 100 steps of a table's releases, oldest first: who took them, when and why.") { name };
        return common.Runs(command, async (run, token) =>
        {
            ReleaseStatus status = await new StagedTable(run, run.Get(name)).StatusAsync(token);
            await run.PrintRowsAsync(["time", "release", "event", "ring", "author", "message"], status.Log.Select(Row));
        });
    }

    private static object?[] Row(ReleaseEvent entry) =>
    [
        Records.TimeText(DateTimeOffset.FromUnixTimeMilliseconds(entry.TimeMs)), entry.Release > 0 ? entry.Release : null,
        StateWords.Of(entry.Kind), OrNull(entry.Ring), entry.HasAuthor ? OrNull(entry.Author) : "(automatic)", OrNull(entry.Message),
    ];

    private static string? OrNull(string text) => text.Length > 0 ? text : null;

    private static async Task WatchAsync(Invocation run, StagedTable table, ReleaseStatus status, CancellationToken token)
    {
        // The next release may start between two polls, so the outcome is looked up by id.
        long id = ReleaseView.Latest(status).Id;
        OutputFormat format = run.Format(OutputFormat.Table);
        bool redraws = format == OutputFormat.Table && run.Context.OutputIsTerminal;
        ReleaseStatus? previous = null;
        while (Outcome() == State.InProgress)
        {
            // JSON is one document, so it has only the final status.
            if (redraws || (format != OutputFormat.Json && !status.Equals(previous)))
                await ShowAsync();
            (previous, status) = (status, await PollAsync(run, table, token));
        }

        await ShowAsync();
        if (Outcome() != State.Completed)
            throw new CommandException(ExitCode.Failed, $"release {id} {(Outcome() is null ? "is no longer known" : "was aborted")}");

        State? Outcome() => status.Releases.FirstOrDefault(release => release.Id == id)?.State;

        async Task ShowAsync()
        {
            await run.ClearScreenAsync();
            await table.PrintAsync(status);
        }
    }

    /// <summary>A release outlasts elections and restarts, so the watch does too.</summary>
    private static async Task<ReleaseStatus> PollAsync(Invocation run, StagedTable table, CancellationToken token)
    {
        for (bool isFirst = true; ; isFirst = false)
        {
            await Task.Delay(PollInterval, run.Context.Clock, token);
            try
            {
                return await table.StatusAsync(token);
            }
            catch (RegattaException e) when (e.Kind is FailureKind.Unreachable or FailureKind.TimedOut)
            {
                if (isFirst)
                    run.Warn(e.Message, "retrying until a node answers");
            }
        }
    }
}
