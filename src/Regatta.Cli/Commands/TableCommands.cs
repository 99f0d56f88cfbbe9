using System.CommandLine;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli;

/// <summary><c>regatta table</c>.</summary>
internal static class TableCommands
{
    public static Command Create(CommonOptions common, CommandContext context)
    {
        Command table = new("table", "Create, delete, list and revert tables, and compare them between nodes.")
        {
            MakeCreate(common, context), MakeDelete(common, context), MakeList(common, context),
            TableHashCommand.Create(common, context), TableRevertCommand.Create(common, context), MakeAdopt(common, context),
        };
        table.Add(common.Output);
        common.AddConnection(table);
        return table;
    }

    private static Command MakeCreate(CommonOptions common, CommandContext context)
    {
        Argument<string> name = new("NAME")
        {
            Description = "1 to 128 characters of A-Z, a-z, 0-9, '.', '_' and '-', the first one a letter or a digit.",
        };
        Command command = new("create", "Create an empty table, and wait until it accepts writes.") { name };
        command.SetAction(async (parsed, token) =>
        {
            using RegattaClient client = common.Connect(parsed);
            CreateTableResponse reply = await client.Tables.CreateAsync(parsed.GetValue(name)!, token);
            await context.PrintAsync(output => Records.WriteOne(
                output, common.Format(parsed, OutputFormat.Simple), [new("created"), new("id")], [parsed.GetValue(name)!, reply.Id]));
            return ExitCode.Ok;
        });
        return command;
    }

    private static Command MakeDelete(CommonOptions common, CommandContext context)
    {
        Argument<string> name = new("NAME") { Description = "The table." };
        Option<bool> yes = MakeYes();
        Command command = new("delete", "Delete a table and all its data, at every site. Asks for confirmation in a terminal.") { name, yes };
        command.SetAction(async (parsed, token) =>
        {
            string table = parsed.GetValue(name)!;
            if (context.InputIsTerminal && !parsed.GetValue(yes) && !await ConfirmedAsync($"Delete table {table} and all its data, at every site?", table, context, token))
                throw new CommandException(ExitCode.Failed, "nothing was deleted");
            using RegattaClient client = common.Connect(parsed);
            await client.Tables.DeleteAsync(table, token);
            await context.PrintAsync(output => Records.WriteOne(
                output, common.Format(parsed, OutputFormat.Simple), [new("deleted")], [table]));
            return ExitCode.Ok;
        });
        return command;
    }

    private static Command MakeList(CommonOptions common, CommandContext context)
    {
        Command command = new("list", "List the tables, by name.");
        command.SetAction(async (parsed, token) =>
        {
            using RegattaClient client = common.Connect(parsed);
            ListTablesResponse reply = await client.Tables.ListAsync(token);
            await context.PrintAsync(output => Records.Write(
                output, common.Format(parsed, OutputFormat.Table), [new("name"), new("id")],
                [.. reply.Tables.Select(table => (object[])[table.Name, table.Id])]));
            return ExitCode.Ok;
        });
        return command;
    }

    private static Command MakeAdopt(CommonOptions common, CommandContext context)
    {
        Argument<string> name = new("NAME") { Description = "The table." };
        Option<bool> yes = MakeYes();
        Command command = new(
            "adopt",
            "At a follower site: replace a fenced table by the leader site's table. A table is fenced if the leader site was restored from an older backup and has "
                + "accepted writes since. Changes that only this site has are lost: save them with 'regatta kv dump' first. The command returns at once; 'regatta site "
                + "status' shows the progress. If the table gets another leader before it is done, it stays fenced: repeat the command. Asks for confirmation in a terminal.")
        {
            name, yes,
        };
        command.SetAction(async (parsed, token) =>
        {
            string table = parsed.GetValue(name)!;
            string question = $"Replace table {table} of this site by the leader site's, and lose this site's own changes?";
            if (context.InputIsTerminal && !parsed.GetValue(yes) && !await ConfirmedAsync(question, table, context, token))
                throw new CommandException(ExitCode.Failed, "nothing was changed");
            using RegattaClient client = common.Connect(parsed);
            AdoptResponse reply = await client.Site.AdoptAsync(table, token);
            await context.PrintAsync(output => Records.WriteOne(
                output, common.Format(parsed, OutputFormat.Simple), [new("adopting"), new("given_up_revision")], [table, reply.Header.Revision]));
            return ExitCode.Ok;
        });
        return command;
    }

    private static Option<bool> MakeYes() => new("--yes", "-y") { Description = "Do not ask for confirmation." };

    private static async Task<bool> ConfirmedAsync(string question, string table, CommandContext context, CancellationToken token)
    {
        await context.Error.WriteAsync($"{question} Type its name to confirm: ");
        using StreamReader reader = new(context.Input, leaveOpen: true);
        return (await reader.ReadLineAsync(token))?.Trim() == table;
    }
}
