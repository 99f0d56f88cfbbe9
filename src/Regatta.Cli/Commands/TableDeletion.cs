using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1;

namespace Regatta.Cli.Commands;

/// <summary>The plan to delete some tables, and the checks that go with its confirmation.</summary>
/// <param name="ids">The ids of the site's tables when the plan was made. Null if nobody is asked.</param>
internal sealed class TableDeletion(CommandInvocation run, string[] tables, Dictionary<string, string>? ids)
{
    public List<string> Plan { get; } = [];

    public static async Task<TableDeletion> PlanAsync(
        CommandInvocation run, string[] tables, ConfirmationPrompt confirmation, CancellationToken token)
    {
        bool isAsked = tables.Length > 0 && (confirmation.WillPrompt(run) || confirmation.IsDryRun(run));
        TableDeletion deletion = new(run, tables, isAsked ? await ReadIdsAsync(run, token) : null);
        foreach (string table in tables)
        {
            AffectedKeyCount keys = await AffectedKeyCount.ReadAsync(run, table, KeySelection.All, Consistency.Global, token);
            deletion.Plan.Add($"delete table {table}, which has {keys}, at every site");
        }

        if (tables.Length > 0)
            deletion.Plan.Add($"only a backup can bring {(tables.Length == 1 ? "it" : "them")} back");
        return deletion;
    }

    /// <summary>Lets the nodes check the deletions without making them.</summary>
    public async Task CheckAsync(CancellationToken token)
    {
        foreach (string table in tables)
            await run.CheckAsync(client => client.Tables.DeleteAsync(table, token));
    }

    /// <summary>Call this after the confirmation, which was for the tables of the plan.</summary>
    public async Task ThrowIfReplacedAsync(CancellationToken token)
    {
        if (ids is null)
            return;
        Dictionary<string, string> current = await ReadIdsAsync(run, token);
        if (tables.FirstOrDefault(name => current.GetValueOrDefault(name) != ids.GetValueOrDefault(name)) is not { } table)
            return;
        bool exists = current.ContainsKey(table);
        throw new CommandException(
            ExitCode.Failed,
            $"table '{table}' was {(exists ? "replaced" : "deleted")} by someone else before you confirmed; nothing was changed",
            exists ? "to delete the new table, repeat the command" : "");
    }

    private static async Task<Dictionary<string, string>> ReadIdsAsync(CommandInvocation run, CancellationToken token) =>
        (await run.Client.Tables.ListAsync(token)).Tables.ToDictionary(static table => table.Name, static table => table.Id);
}
