using System.CommandLine;
using Grpc.Core;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta table list</c>: prints one row per table, with its replication status or its Raft log indexes.</summary>
internal static class TableListCommand
{
    public static readonly string[] Columns =
        ["table", "leader", "state", "revision", "db_bytes", "staleness_ms", "leader_revision", "behind_bytes", "reason"];

    private static readonly string[] RaftColumns =
        ["table", "leader", "term", "first_index", "last_index", "committed_index", "applied_index", "durable_index", "log_bytes"];

    public static Command Create(CommonOptions common)
    {
        Flag raft = new("--raft", "Show each table's Raft term and log on the node that answers.");
        Flag watch = new("--watch", "Repeat every second, until Ctrl-C.", "-w");
        Command command = new(
            "list",
            "List the tables with their leader, revision and size, and at a follower site their replication. "
                + "This is the view of the node that answers. For a health check, use `regatta status`.") { raft, watch };
        return common.Runs(command, (run, token) =>
        {
            return run.Get(watch) ? run.RepeatAsync(ShowAsync, token) : ShowAsync();

            Task ShowAsync() => run.Get(raft) ? ShowRaftAsync(run, token) : ShowTablesAsync(run, token);
        });
    }

    /// <summary>Returns a table's output row, in the order of <see cref="Columns"/>.</summary>
    public static object?[] Row(TableHealth table)
    {
        // Show the leader site's revision only while the table is replicating. In other states it may be out of date.
        Following? current = table.Following is { State: Following.Types.State.Following or Following.Types.State.CatchingUp }
            ? table.Following
            : null;
        return
        [
            table.Name, table.Leader > 0 ? table.Leader : null, StateWords.Of(table),
            table.HasRevision ? table.Revision : null, table.HasDbBytes ? table.DbBytes : null,
            table.Following is { HasStalenessMs: true } ? table.Following.StalenessMs : null, current?.LeaderRevision, current?.BehindBytes,
            table.Fault.Length > 0 ? table.Fault : table.Following?.Reason ?? "",
        ];
    }

    private static async Task ShowTablesAsync(Invocation run, CancellationToken token)
    {
        try
        {
            HealthResponse health = await run.Client.Site.HealthAsync(token);
            // An empty list can mean that the node has not received the catalogue of tables yet. ListAsync throws in that case.
            if (health.Tables.Count == 0)
                await run.Client.Tables.ListAsync(token);
            await run.PrintRowsAsync(Columns, health.Tables.Select(Row));
        }
        catch (RegattaException e) when (e.Status == StatusCode.Unimplemented)
        {
            // Go Regatta can list only the names.
            ListTablesResponse reply = await run.Client.Tables.ListAsync(token);
            await run.PrintRowsAsync(Columns[..1], reply.Tables.Select(static table => (object[])[table.Name]));
        }
    }

    private static async Task ShowRaftAsync(Invocation run, CancellationToken token)
    {
        StatusResponse reply = await run.Client.Cluster.StatusAsync(config: false, token);
        await run.PrintRowsAsync(
            RaftColumns, reply.Tables.OrderBy(static one => one.Key, StringComparer.Ordinal).Select(static one => Row(one.Key, one.Value)));
    }

    private static object[] Row(string name, TableStatus table) =>
    [
        name, table.Leader, table.RaftTerm, table.FirstLogIndex, table.LastLogIndex, table.RaftIndex, table.RaftAppliedIndex,
        table.DurableIndex, table.LogSize,
    ];
}
