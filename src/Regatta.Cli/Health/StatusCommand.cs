using System.CommandLine;
using Regatta.Cli.Commands;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;
using static Regatta.Protocol.V1Ext.HealthResponse.Types;

namespace Regatta.Cli.Health;

internal sealed class StatusCommand(CommandInvocation run, HealthAdvisor advisor, bool showAll, string[] sites)
{
    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(250);

    public static Command Create(CommonCliOptions common)
    {
        Flag all = new("--all", "List every problem, site, table, draft and ring, even if they do not fit on one screen.");
        ValueOption<string?> wait = new("--wait", "DURATION", "Wait up to this long for everything to be healthy, then print the status.");
        Flag watch = new("--watch", "Repeat every second, until Ctrl-C.", "-w");
        ValueOption<string?> sites = new("--sites", "SITES",
            "Check only the site that answers and these: names, or prefixes followed by *, separated by commas.");
        ValueOption<string?> bundle = new("--bundle", "FILE",
            "First write a ZIP file for a bug report, with the health, options, metrics and recent log of each node of the site. It has "
                + "no keys, values or secrets.");
        Command command = new(
            "status",
            "Check sites, nodes, tables, replication, backups and certificates. Exits with 0 if all are healthy, "
                + "1 if there is a problem, 4 if no node answers, and 7 if something could not be checked.")
        {
            all, sites, wait, watch, bundle,
        };
        return common.SetAction(common.WithClientOptions(command), async (run, token) =>
        {
            StatusCommand status = new(run, new HealthAdvisor(run.SuggestedFlags), run.Get(all), CommaList.Split(run.Get(sites) ?? ""));
            if (run.Get(watch) && run.Get(wait) is not null)
                throw CommandException.UsageError("--wait and --watch cannot be combined", "use one of them");
            TimeSpan timeout = run.Get(wait) is { } limit ? DurationArgument.Parse(limit, "--wait") : TimeSpan.Zero;
            if (run.Get(bundle) is { } path)
                await DiagnosticsZipWriter.WriteAsync(run, path, token);
            if (run.Get(watch))
                return await status.RefreshRepeatedlyAsync(token);
            return await status.CheckHealthAsync(timeout, token);
        });
    }

    private static bool IsUnavailable(RegattaException e) => e.Kind is FailureKind.Unreachable or FailureKind.TimedOut;

    /// <summary>Any problem except a missing permission might go away if we wait.</summary>
    private static bool HasTransientFindings(HealthResponse health) =>
        health.Sites.SelectMany(static site => site.Findings).Any(static finding => finding.Kind != HealthFinding.Types.Kind.NotPermitted);

    private async Task<int> CheckHealthAsync(TimeSpan timeout, CancellationToken token)
    {
        HealthResponse health = await WaitUntilHealthyAsync(timeout, token);
        await PrintAsync(health);
        return health.Verdict switch
        {
            Verdict.Healthy => ExitCode.Ok,
            Verdict.Unhealthy => ExitCode.Failed,
            _ => ExitCode.Unchecked,
        };
    }

    private async Task<HealthResponse> WaitUntilHealthyAsync(TimeSpan timeout, CancellationToken token)
    {
        TimeProvider clock = run.Context.Clock;
        long startedAt = clock.GetTimestamp();
        while (true)
        {
            try
            {
                HealthResponse health = await run.Client.Site.HealthAsync(sites, token);
                if (!HasTransientFindings(health) || clock.GetElapsedTime(startedAt) >= timeout)
                    return health;
            }
            catch (RegattaException e) when (IsUnavailable(e) && clock.GetElapsedTime(startedAt) < timeout)
            {
                // No node answered. Try again, because the nodes may still be starting.
            }

            await Task.Delay(PollInterval, clock, token);
        }
    }

    private async Task<int> RefreshRepeatedlyAsync(CancellationToken token)
    {
        await run.RepeatUntilInterruptedAsync(ShowAsync, token);
        return ExitCode.Ok;

        async Task ShowAsync()
        {
            try
            {
                HealthResponse health = await run.Client.Site.HealthAsync(sites, token);
                await run.ClearScreenAsync();
                await PrintAsync(health);
            }
            catch (RegattaException e) when (IsUnavailable(e))
            {
                // Clear the previous status from the screen, because it may no longer be true.
                await run.ClearScreenAsync();
                run.Warn(e.Message);
            }
        }
    }

    private Task PrintAsync(HealthResponse health)
    {
        foreach (string warning in health.Warnings)
            run.Warn(advisor.CompleteCommands(warning));
        HealthStatusView view = new(health, advisor);
        return run.GetFormat(OutputFormat.Table) switch
        {
            OutputFormat.Table => run.Context.PrintAsync(
                output => new StatusScreen(view, output, showAll, run.Context.Clock.GetUtcNow()).Write()),
            OutputFormat.Simple => run.Context.PrintAsync(output => MachineReadableStatus.WriteLines(view, output)),
            _ => run.PrintFieldsAsync(MachineReadableStatus.ToJsonFields(view)),
        };
    }
}
