using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Security;

namespace Regatta.Cli.Commands;

internal static class TableCommands
{
    public static Command Create(CommonCliOptions common) =>
        common.WithClientOptions(new Command("table", "Create, delete, list and revert tables, and compare them across nodes.")
        {
            BuildCreate(common), BuildDelete(common), TableListCommand.Create(common), TableLogCommand.Create(common),
            TableHashCommand.Create(common), TableRevertCommand.Create(common), BuildAdopt(common), BuildMoveLeader(common),
            TablePurgeHistoryCommand.Create(common),
        });

    private static Command BuildCreate(CommonCliOptions common)
    {
        Positional<string> name = new("TABLE",
            "Name of the table: 1 to 128 characters from A-Z, a-z, 0-9, '.', '_' and '-', starting with a letter or digit.");
        Command command = new("create", "Create an empty table and wait until it accepts writes.") { name };
        return common.SetAction(command, async (run, token) =>
        {
            CreateTableResponse reply = await run.Client.Tables.CreateAsync(run.Get(name), token);
            await run.PrintFieldsAsync(("created", run.Get(name)), ("id", reply.Id));
        });
    }

    private static Command BuildDelete(CommonCliOptions common)
    {
        Positional<string> name = new("TABLE", "Name of the table.");
        Command command = new(
            "delete", "Delete a table and all of its data from every site. Prints a plan and asks for confirmation.") { name };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            string table = run.Get(name);
            TableDeletion deletion = await TableDeletion.PlanAsync(run, [table], confirmation, token);
            if (!await confirmation.ConfirmAsync(run, deletion.Plan, table, token))
            {
                await deletion.CheckAsync(token);
                return;
            }

            await deletion.ThrowIfReplacedAsync(token);
            await run.Client.Tables.DeleteAsync(table, token);
            await run.PrintFieldsAsync(("deleted", table));
        });
    }

    private static Command BuildMoveLeader(CommonCliOptions common)
    {
        Positional<string> name = new("TABLE", "Name of the table.");
        ValueOption<ulong> to = new("--to", "NODE", "ID of the new leader; `regatta node list` shows the IDs.") { Required = true };
        Command command = new(
            "move-leader", "Move the leadership of a table to another node, and wait until it leads.") { name, to };
        return common.SetAction(command, async (run, token) =>
        {
            await run.PinSiteAsync(token);
            MoveLeaderResponse reply = await run.Client.Site.MoveLeaderAsync(run.Get(name), run.Get(to), token);
            await run.PrintFieldsAsync(("table", run.Get(name)), ("leader", reply.Leader));
        });
    }

    private static Command BuildAdopt(CommonCliOptions common)
    {
        Positional<string> name = new("TABLE", "Name of the table.");
        Command command = new(
            "adopt",
            "Replace a fenced table at a follower site with the leader site's copy. A table is fenced when the leader site is restored "
                + "from an older backup and then accepts new writes. Changes that exist only at this site are lost, so save them first "
                + "with `regatta export`. Prints a plan, asks for confirmation, and waits until the table is replaced.")
        {
            name,
        };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            string table = run.Get(name);
            await run.PinSiteAsync(token);
            if (!await confirmation.ConfirmAsync(run, await DescribeAdoptionAsync(run, table, token), table, token))
            {
                await run.CheckAsync(client => client.Site.AdoptAsync(table, token));
                return;
            }

            AdoptResponse reply = await LongRunningCall.RunAsync(
                run, $"fetching table {table}", client => client.Site.AdoptAsync(table, token), LongRunningCall.TableFetchTimeout);
            await run.PrintFieldsAsync(("adopted", table), ("given_up_revision", reply.Header.Revision));
        });
    }

    private static async Task<string[]> DescribeAdoptionAsync(CommandInvocation run, string table, CancellationToken token)
    {
        AffectedKeyCount localKeys = await AffectedKeyCount.ReadAsync(run, table, KeySelection.All, Consistency.Site, token);
        FollowedTable? followedTable = (await run.Client.Site.FollowingAsync(token)).Tables.FirstOrDefault(entry => entry.Name == table);
        string leaderText = followedTable is { Following.LeaderRevision: > 0 and var revision }
            ? $", last seen at revision {revision}"
            : "";
        string export = $"regatta export {UntrustedText.ShellArgument(table + "-before-adopt.jsonl")} "
            + $"-t {UntrustedText.ShellArgument(table)} --consistency site{run.SuggestedFlags.CurrentFlagsText}";
        return
        [
            $"replace table {table} of this site, which has {localKeys}, with the leader site's{leaderText}",
            $"changes that exist only at this site will be lost; save them first with `{export}`",
        ];
    }
}
