using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal static class TableHashCommand
{
    private static readonly string[] OutputColumns = ["node", "revision", "hash", "chain_hash"];

    public static Command Create(CommonCliOptions common)
    {
        Positional<string> name = new("TABLE", "Name of the table.");
        ValueOption<ulong> revision = new("--revision", "REVISION",
            "Revision to compare. Defaults to the latest. For a future revision, the command waits up to the timeout and may use a "
                + "slightly later one, because nodes can only pause between log entries. For a past revision, only chain hashes are "
                + "compared, and the revision must still be in the changelogs.");
        Command command = new(
            "hash",
            "Check that a table is identical on every node in the site. Prints each node's content hash and history (chain) hash at the "
                + "same revision, even under load. Exits with code 1 if the hashes differ or a node does not respond. Each node reads the "
                + "entire table, so only an explicit --timeout limits that work.")
        {
            name, revision,
        };
        return common.SetAction(command, async (run, token) =>
        {
            TableHashResponse reply = await LongRunningCall.RunAsync(
                run, $"hashing table {run.Get(name)}", client => client.Site.TableHashAsync(run.Get(name), run.Get(revision), token));
            NodeHash[] hashes = [.. reply.Nodes.Where(node => node.Error.Length == 0)];
            await run.PrintRowsAsync(OutputColumns, hashes.Select(ToRow));
            return VerifyHashes(run, run.Get(name), reply, hashes) ? ExitCode.Ok : ExitCode.Failed;
        });
    }

    private static object[] ToRow(NodeHash node) => [node.NodeId, node.Revision, ToHex(node.Hash), ToHex(node.ChainHash)];

    private static string ToHex(ByteString hash) => Convert.ToHexStringLower(hash.Span);

    // Warns about errors and mismatches. Returns true if all nodes answered and their hashes agree.
    private static bool VerifyHashes(CommandInvocation run, string table, TableHashResponse reply, NodeHash[] hashes)
    {
        foreach (NodeHash node in reply.Nodes.Where(node => node.Error.Length > 0))
            run.Warn($"node {node.NodeId}: {node.Error}");
        // Ignore empty content hashes. For a past revision, a node can report only the hash of its history (ChainHash).
        bool areEqual = hashes.Select(node => node.ChainHash).Distinct().Count() <= 1
            && hashes.Select(node => node.Hash).Where(hash => !hash.IsEmpty).Distinct().Count() <= 1;
        if (!areEqual)
        {
            run.Warn(
                $"the nodes differ in table {table} at revision {reply.Header.Revision}",
                "keep the data directories of all nodes and report this");
        }
        return areEqual && hashes.Length == reply.Nodes.Count;
    }
}
