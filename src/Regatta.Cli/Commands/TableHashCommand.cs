using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta table hash</c>: checks whether all nodes of a site have the same data.</summary>
internal static class TableHashCommand
{
    private static readonly string[] Columns = ["node", "revision", "hash", "chain_hash"];

    public static Command Create(CommonOptions common)
    {
        ValueOption<ulong> revision = new("--revision", "REVISION",
            "Revision to compare; the newest one if missing. The command waits for a future revision until the timeout, "
                + "and may use a slightly later one: nodes can stop between two log entries only. "
                + "For a past revision only the chain hashes are compared, while the changelogs reach back to it.");
        Command command = new(
            "hash",
            "Compare a table between the nodes of the site: print each node's hash of the content and of the history (chain hash), "
                + "all at one revision, also under load. Exit code 1 if they differ or a node does not answer. "
                + "Each node reads its whole table: use a longer --timeout for large tables.")
        {
            common.Table, revision,
        };
        return common.Runs(command, async (run, token) =>
        {
            TableHashResponse reply = await run.Client.Site.TableHashAsync(run.Table, run.Get(revision), token);
            NodeHash[] answers = [.. reply.Nodes.Where(node => node.Error.Length == 0)];
            await run.PrintRowsAsync(Columns, answers.Select(Row));
            return Report(run, reply, answers) ? ExitCode.Ok : ExitCode.Failed;
        });
    }

    private static object[] Row(NodeHash node) => [node.NodeId, node.Revision, Hex(node.Hash), Hex(node.ChainHash)];

    private static string Hex(ByteString hash) => Convert.ToHexStringLower(hash.Span);

    // True: all nodes have answered, and no two of them differ.
    private static bool Report(Invocation run, TableHashResponse reply, NodeHash[] answers)
    {
        foreach (NodeHash node in reply.Nodes.Where(node => node.Error.Length > 0))
            run.Warn($"node {node.NodeId}: {node.Error}");
        // For past revisions there is no hash of the content.
        bool same = answers.Select(node => node.ChainHash).Distinct().Count() <= 1
            && answers.Select(node => node.Hash).Where(hash => !hash.IsEmpty).Distinct().Count() <= 1;
        if (!same)
        {
            run.Warn(
                $"the nodes differ in table {run.Table} at revision {reply.Header.Revision}",
                "keep the data directories of all nodes and report this");
        }
        return same && answers.Length == reply.Nodes.Count;
    }
}
