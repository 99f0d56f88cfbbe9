using System.CommandLine;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>
/// <c>regatta table purge</c>: removes a table's history from the disks of all sites, and lists the places that may still hold a copy.
/// </summary>
internal static class TablePurgeHistoryCommand
{
    private const string RerunHint = "the nodes keep purging in the background, and it is safe to run the command again";

    private static readonly TimeSpan PollInterval = TimeSpan.FromSeconds(1);

    public static Command Create(CommonCliOptions common)
    {
        Positional<string> name = new("TABLE", "Name of the table, which may have been deleted.");
        ValueOption<ulong?> through = new("--through", "REVISION",
            "Last revision to purge, such as the one that deleted a secret. Not needed for a deleted table. "
                + "0 keeps the history, and checks the sites that may no longer have the table.");
        ValueOption<string?> timeout = new("--wait-timeout", "DURATION",
            "How long to wait for all sites. The default is 30s after the last node has rewritten its files.");
        Command command = new(
            "purge",
            "Permanently remove a table's history from the disks of all sites. Current values stay. Prints a plan and asks for "
                + "confirmation. Exits with code 6 and lists the sites, nodes, scheduled backups and surplus that may still have it.")
        {
            name, through, timeout,
        };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            TimeSpan waitTimeout = DurationArgument.Parse(run.Get(timeout) ?? "30s", timeout.Name);
            PurgeRequest dryRun = new() { Table = run.Get(name), DryRun = true };
            if (run.Get(through) is { } revision)
                dryRun.Through = revision;
            PurgeResponse plan = await run.Client.History.PurgeAsync(dryRun, token);
            if (!await confirmation.ConfirmAsync(run, DescribePlan(dryRun.Table, plan), dryRun.Table, token))
                return;
            await run.Client.History.PurgeAsync(new PurgeRequest(dryRun) { DryRun = false }, token);
            PurgeResponse reply = await ProgressDisplay.RunAsync(
                run.Context, () => $"purging table {dryRun.Table}",
                () => WaitForPurgeAsync(run, dryRun, waitTimeout, extendWhileBusy: run.Get(timeout) is null, token));
            if (reply.Remnants.Count > 0)
            {
                await run.PrintRowsAsync(["site", "node", "remnant"],
                    reply.Remnants.Select(
                        static remnant => (object?[])[remnant.Site, remnant.NodeId > 0 ? remnant.NodeId : null, remnant.What]));
                throw new CommandException(ExitCode.Applied, "the purge is not complete: the sites listed above may still have the data",
                    reply.Remnants.Any(static remnant => remnant.NeedsOperator)
                        ? $"you must delete any listed backups and directories yourself; {RerunHint}"
                        : RerunHint);
            }

            await run.PrintFieldsAsync(("purged", dryRun.Table), ("through", reply.HasRevision ? reply.Through : null));
        });
    }

    private static IEnumerable<string> DescribePlan(string table, PurgeResponse plan)
    {
        if (!plan.HasRevision)
            yield return $"check that deleted table {table} is erased from the disks of every site";
        else if (plan.Through == 0)
            yield return $"check that table {table} is erased at the sites that may not have it; its history stays at the others";
        else if (plan.WasOrdered)
            yield return $"check the purge of table {table} through revision {plan.Through}, which was started earlier";
        else
        {
            yield return $"remove revisions 1 to {plan.Through} from the history of table {table}, which is at revision {plan.Revision}";
            yield return "this applies to all keys at every site, and cannot be undone; no revert brings back what those revisions wrote";
            yield return "watches that need them end, and sites that lack them fetch a snapshot";
        }

        if (plan.Through > 0)
            yield return $"a value that was still current at revision {plan.Through} is NOT purged: name the revision that deleted it";
        yield return "not checked: other tables and rings, manual backups, dumps, copies of disks, and removed nodes";
    }

    private static async Task<PurgeResponse> WaitForPurgeAsync(
        CommandInvocation run, PurgeRequest dryRun, TimeSpan waitTimeout, bool extendWhileBusy, CancellationToken token)
    {
        TimeProvider clock = run.Context.Clock;
        long startedAt = clock.GetTimestamp();
        try
        {
            while (true)
            {
                PurgeResponse reply = await run.Client.History.PurgeAsync(dryRun, token);
                if (extendWhileBusy && reply.Remnants.Any(static remnant => remnant.IsInProgress))
                    startedAt = clock.GetTimestamp();
                if (reply.Remnants.All(static remnant => remnant.NeedsOperator) || clock.GetElapsedTime(startedAt) >= waitTimeout)
                    return reply;
                await Task.Delay(PollInterval, clock, token);
            }
        }
        catch (RegattaException e)
        {
            throw new CommandException(
                ExitCode.Applied, $"the purge has begun, but its progress could not be checked: {e.Message}", RerunHint);
        }
    }
}
