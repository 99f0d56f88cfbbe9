using System.CommandLine;
using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Server.Operations.Recovery;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta site recover</c>: turns the data directory of a stopped node into a single-node site.</summary>
internal static class SiteRecoverCommand
{
    private static readonly string[] OutputColumns = ["table", "revision", "complete"];

    public static Command Create(CommonCliOptions common)
    {
        ValueOption<string> directory = new("--data-dir", "DIR", "Data directory of a stopped node.") { Required = true };
        Command command = new(
            "recover",
            "Recover a site that has permanently lost a majority of its nodes, by turning a stopped node's data directory into a "
                + "single-node site. At the leader site, writes that are neither on this disk nor at another site are discarded. Run this "
                + "as the same user as the node. Safe to run again.")
        {
            directory,
        };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            using StoppedNodeDirectory node = await StoppedNodeDirectory.OpenAsync(run.Get(directory), run.Context.Clock, token);
            DataDirectorySummary disk = node.Contents;
            if (!await confirmation.ConfirmAsync(run, DescribePlan(disk), "recover", token))
                return;
            await RecoverAsync(node, token);
            await run.PrintRowsAsync(
                OutputColumns,
                disk.Tables.Select(static object[] (table) => [table.Name, table.Revision, table.Problem is null ? "yes" : "no"]));
            run.Context.StandardError.WriteLine(
                "Start the node with these changes to its settings, then add more nodes with `regatta node add`:");
            run.Context.StandardError.WriteLine(
                $"  --raft.join false --raft.node-id {disk.NodeId} --raft.initial-members {disk.NodeId}=HOST:PORT");
        });
    }

    private static async Task RecoverAsync(StoppedNodeDirectory node, CancellationToken token)
    {
        try
        {
            await node.RecoverAsSingleNodeSiteAsync(token);
        }
        catch (Exception e)
        {
            (int code, string message, _) = CliErrorPrinter.Describe(e, token);
            throw new CommandException(code, message, "the recovery is not complete: run this command again before you start the node");
        }
    }

    private static IEnumerable<string> DescribePlan(DataDirectorySummary disk)
    {
        yield return $"node {disk.NodeId} becomes the only node of its site; the data directories of the other nodes can never join it";
        foreach (OfflineTableSummary table in disk.Tables)
        {
            yield return table switch
            {
                { Problem: { } problem } => $"table {table.Name}: MISSING on this disk: {problem}",
                { HasDiverged: true } => $"table {table.Name}: DIVERGED from the other nodes, so its revision {table.Revision} may be "
                    + "wrong; prefer another disk, or restore the table from a backup afterwards",
                _ => $"table {table.Name}: this disk has it up to revision {table.Revision}",
            };
        }

        if (!disk.WasLeaderSite)
        {
            yield return "according to this disk, this is a follower site: it will fetch any missing data from the leader site";
            yield return "if the site was promoted after this node stopped, run `regatta site promote --force` once the node is running";
            yield break;
        }

        yield return "this is the leader site: the node will force-promote it at startup, discarding any later writes on the lost nodes";
        yield return "if another site knows of a later leader site, the node follows that one instead; see `regatta status`";
        yield return "with TLS between sites, the node's certificate must keep the right `promote`";
        yield return disk.OtherSiteUrls.IsEmpty
            ? "no other site is known; another node's disk may have newer data: compare them with --dry-run"
            : $"it will first catch up from any sites it can reach at {string.Join(", ", disk.OtherSiteUrls)}";
        if (!disk.OtherSiteUrls.IsEmpty)
            yield return "with TLS and access rules, writes that exist only at sites without the right `promote` will be discarded";
        if (disk.Tables.Any(static table => table.Problem is not null))
            yield return "if no other site has a missing table, the site accepts no writes until you give that table up: /readyz says how";
    }
}
