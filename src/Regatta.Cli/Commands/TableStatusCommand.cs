using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta table status</c>: one row per table, with its replication or its Raft log.</summary>
internal static class TableStatusCommand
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
            "status",
            "Show each table's leader, revision and size, and at a follower site its replication. "
                + "For a health check, use `regatta status`.") { raft, watch };
        return common.Runs(command, (run, token) =>
        {
            return run.Get(watch) ? run.RepeatAsync(ShowAsync, token) : ShowAsync();

            Task ShowAsync() => run.Get(raft) ? ShowRaftAsync(run, token) : ShowTablesAsync(run, token);
        });
    }

    /// <summary>The cells of <see cref="Columns"/>.</summary>
    public static object?[] Row(TableHealth table)
    {
        // In other states the leader site's revision is only the last one known.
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

    private static async Task ShowTablesAsync(Invocation run, CancellationToken token) =>
        await run.PrintRowsAsync(Columns, (await run.Client.Site.HealthAsync(token)).Tables.Select(Row));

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
