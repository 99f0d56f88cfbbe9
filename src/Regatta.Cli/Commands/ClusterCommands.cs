using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta cluster</c>: shows the nodes and tables of a site, and transfers a table's Raft leadership.</summary>
internal static class ClusterCommands
{
    private static readonly string[] MemberColumns = ["name", "id", "client_urls", "peer_urls"];

    private static readonly string[] StatusColumns =
    [
        "table", "leader", "term", "revision", "first_index", "last_index", "committed_index",
        "applied_index", "durable_index", "log_bytes", "db_bytes",
    ];

    public static Command Create(CommonOptions common) =>
        common.Connected(new Command("cluster", "Show the nodes and tables of a site, and move leaderships.")
        {
            MakeMembers(common), MakeStatus(common), MakeMoveLeader(common),
        });

    private static Command MakeMembers(CommonOptions common)
    {
        Command command = new("members", "List the nodes of the site.");
        return common.Runs(command, async (run, token) =>
        {
            MemberListResponse reply = await run.Client.Cluster.MembersAsync(token);
            await run.PrintRowsAsync(MemberColumns, reply.Members.Select(
                member => (object[])[member.Name, member.Id, member.ClientURLs.ToArray(), member.PeerURLs.ToArray()]));
        });
    }

    private static Command MakeStatus(CommonOptions common)
    {
        Flag config = new("--config", "Print the node's effective settings instead, secrets masked.");
        Command command = new("status",
            "Show how the tables of the answering node are. Exit code 1 if one of them has a fault, "
                + "or a node of the site is low on disk space.") { config };
        return common.Runs(command, async (run, token) =>
        {
            StatusResponse reply = await run.Client.Cluster.StatusAsync(run.Get(config), token);
            await (run.Get(config)
                ? run.PrintRowsAsync(["option", "value"], Settings(reply))
                : run.PrintRowsAsync(StatusColumns, Tables(reply)));
            foreach (string error in reply.Errors)
                run.Warn(error);
            return reply.Errors.Count == 0 ? ExitCode.Ok : ExitCode.Failed;
        });
    }

    private static Command MakeMoveLeader(CommonOptions common)
    {
        ValueOption<ulong> to = new("--to", "NODE", "Id of the new leader; `cluster members` lists the ids.") { Required = true };
        Command command = new(
            "move-leader", "Move the leadership of a table to another node, and wait until it leads.") { common.Table, to };
        return common.Runs(command, async (run, token) =>
        {
            MoveLeaderResponse reply = await run.Client.Site.MoveLeaderAsync(run.Table, run.Get(to), token);
            await run.PrintFieldsAsync(("table", run.Table), ("leader", reply.Leader));
        });
    }

    private static IEnumerable<object[]> Settings(StatusResponse reply) => (reply.Config?.Fields ?? [])
        .OrderBy(field => field.Key, StringComparer.Ordinal)
        .Select(field => (object[])[field.Key, field.Value.HasStringValue ? field.Value.StringValue : field.Value.ToString()]);

    private static IEnumerable<object[]> Tables(StatusResponse reply) => reply.Tables
        .OrderBy(table => table.Key, StringComparer.Ordinal)
        .Select(table => (object[])
        [
            table.Key, table.Value.Leader, table.Value.RaftTerm, table.Value.Revision, table.Value.FirstLogIndex, table.Value.LastLogIndex,
            table.Value.RaftIndex, table.Value.RaftAppliedIndex, table.Value.DurableIndex, table.Value.LogSize, table.Value.DbSize,
        ]);
}
