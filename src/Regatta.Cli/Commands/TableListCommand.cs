using System.CommandLine;
using Grpc.Core;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class TableListCommand
{
    public static readonly string[] OutputColumns =
        ["table", "leader", "state", "revision", "db_bytes", "staleness_ms", "leader_revision", "behind_bytes", "reason"];

    private static readonly string[] RaftColumns =
        ["table", "leader", "term", "first_index", "last_index", "committed_index", "applied_index", "durable_index", "log_bytes"];

    public static Command Create(CommonCliOptions common)
    {
        Flag all = new("--all", "Also list the drafts and rings of staged tables. Formats other than table always do.");
        Flag raft = new("--raft", "Show each table's Raft term and log on the node that answers.");
        Flag watch = new("--watch", "Repeat every second, until Ctrl-C.", "-w");
        Command command = new(
            "list",
            "List the tables with their leader, revision and size, and at a follower site their replication. "
                + "This is the view of the node that answers. For a health check, use `regatta status`.") { all, raft, watch };
        return common.SetAction(command, (run, token) =>
        {
            bool showAll = run.Get(all) || run.GetFormat(OutputFormat.Table) != OutputFormat.Table;
            return run.Get(watch) ? run.RepeatUntilInterruptedAsync(ShowAsync, token) : ShowAsync();

            Task ShowAsync() => run.Get(raft) ? ShowRaftAsync(run, showAll, token) : ShowTablesAsync(run, showAll, token);
        });
    }

    public static object?[] ToRow(TableHealth table)
    {
        // Show the leader site's revision only while the table is replicating. In other states it may be out of date.
        Following? current = table.Following is { State: Following.Types.State.Following or Following.Types.State.CatchingUp }
            ? table.Following
            : null;
        object? leader = table.Leader > 0 ? table.Leader : null;
        object? revision = table.HasRevision ? table.Revision : null;
        object? bytes = table.HasDbBytes ? table.DbBytes : null;
        object? stalenessMs = table.Following is { HasStalenessMs: true } ? table.Following.StalenessMs : null;
        string reason = table.Fault.Length > 0 ? table.Fault : table.Following?.Reason ?? "";
        string state = StateNames.Of(table);
        return [table.Name, leader, state, revision, bytes, stalenessMs, current?.LeaderRevision, current?.BehindBytes, reason];
    }

    private static async Task ShowTablesAsync(CommandInvocation run, bool showAll, CancellationToken token)
    {
        try
        {
            HealthResponse health = await run.Client.Site.HealthAsync(token);
            // An empty list can mean that the node has not received the catalogue of tables yet. ListAsync throws in that case.
            if (health.Tables.Count == 0)
                await run.Client.Tables.ListAsync(token);
            TableFilter filter = new(health.Tables.Select(static table => table.Name), showAll);
            await run.PrintRowsAsync(OutputColumns, health.Tables.Where(filter.Lists).Select(ToRow));
        }
        catch (RegattaException e) when (e.Status == StatusCode.Unimplemented)
        {
            // Go Regatta can list only the names.
            ListTablesResponse reply = await run.Client.Tables.ListAsync(token);
            await run.PrintRowsAsync(OutputColumns[..1], reply.Tables.Select(static table => (object[])[table.Name]));
        }
    }

    private static async Task ShowRaftAsync(CommandInvocation run, bool showAll, CancellationToken token)
    {
        StatusResponse reply = await run.Client.Cluster.StatusAsync(config: false, token);
        TableFilter filter = new(reply.Tables.Keys, showAll);
        await run.PrintRowsAsync(
            RaftColumns,
            reply.Tables.Where(entry => filter.Counts(entry.Key) || entry.Value.Leader is "" or "0")
                .OrderBy(static entry => entry.Key, StringComparer.Ordinal).Select(static entry => ToRow(entry.Key, entry.Value)));
    }

    private static object[] ToRow(string name, TableStatus table) =>
    [
        name, table.Leader, table.RaftTerm, table.FirstLogIndex, table.LastLogIndex, table.RaftIndex, table.RaftAppliedIndex,
        table.DurableIndex, table.LogSize,
    ];
}
