using System.CommandLine;
using System.Globalization;
using Regatta.Cli.Bulk;
using Regatta.Cli.Input;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary><c>regatta node</c>: lists, adds, removes and replaces the nodes of a running site.</summary>
internal static class SiteNodeCommands
{
    private static readonly TimeSpan PollInterval = TimeSpan.FromMilliseconds(200);

    private static readonly string[] Columns = ["node", "address", "state", "votes", "tables", "connected"];

    public static Command Create(CommonOptions common) =>
        common.Connected(new Command("node", "Add, remove and replace nodes in a running site.")
        {
            MakeList(common), NodeConfigCommand.Create(common), MakeAdd(common), MakeRemove(common),
        });

    private static Command MakeList(CommonOptions common)
    {
        Command command = new(
            "list", "List the nodes of the site, and in how many of its tables each one votes. The catalogue counts as a table.");
        return common.Runs(command, async (run, token) =>
        {
            SiteNode[] nodes = await NodesAsync(run, token);
            Dictionary<string, Member> members = (await run.Client.Cluster.MembersAsync(token)).Members.ToDictionary(static one => one.Id);
            await run.PrintRowsAsync([.. Columns, "name", "client_url"], nodes.Select(object?[] (node) =>
            {
                Member? member = members.GetValueOrDefault($"{node.NodeId}");
                return [.. Row(node), member?.Name, member?.ClientURLs.FirstOrDefault()];
            }));
        });
    }

    private static Command MakeAdd(CommonOptions common)
    {
        Argument<NodeAddress> added = MakeAddress();
        ValueOption<ulong?> replaced = new("--replace", "ID",
            "Wait until the new node has every table, then remove this node, even if it is lost. Safe to run again. Use the same ID for "
                + "both to move a node and its data directory to a new address.");
        Command command = new(
            "add", "Add a node to the site and print the settings it needs. The node joins when you start it. Add one node at a time.")
        {
            added, replaced,
        };
        return common.Runs(command, async (run, token) =>
        {
            await run.PinSiteAsync(token);
            NodeAddress node = run.Get(added);
            if (run.Get(replaced) is { } old)
            {
                await ReplaceAsync(run, old, node, token);
                return;
            }

            ThrowIfTaken(node, await NodesAsync(run, token));
            ChangeNodeResponse reply = await run.Client.Site.ChangeNodeAsync(node.Id, node.Address, token);
            await PrintAsync(run, reply.Nodes);
            Explain(node, reply.Nodes, run.Context);
        });
    }

    private static Command MakeRemove(CommonOptions common)
    {
        Positional<ulong> removed = new("NODE", "ID of the node.");
        Command command = new("remove",
            "Remove a node from the site, even if it is lost. Prints a plan, asks for confirmation, and waits until the node is removed "
                + "from every table. You can then stop the node.") { removed };
        Confirmation confirmation = new(command);
        return common.Runs(command, async (run, token) =>
        {
            await run.PinSiteAsync(token);
            ulong id = run.Get(removed);
            if (!await confirmation.ConfirmAsync(run, RemovalPlan(id, await NodesAsync(run, token)), $"{id}", token))
                return;
            await PrintAsync(run, await RemoveAsync(run, id, token));
        });
    }

    private static IEnumerable<string> RemovalPlan(ulong id, SiteNode[] nodes)
    {
        yield return nodes.FirstOrDefault(node => node.NodeId == id) is { } removed
            ? $"remove node {id} at {removed.Address}, which is {(removed.IsConnected ? "running" : "not connected")}; "
                + "its copy of the tables and its id cannot be used again"
            : $"remove node {id}, which the site does not list";
        foreach (SiteNode node in nodes.Where(node => node.NodeId != id && node.State != SiteNode.Types.State.Leaving))
            yield return $"node {node.NodeId} remains: it votes in {node.Votes} of {node.Tables} tables"
                + (node.IsConnected ? "" : ", and is not connected");
    }

    private static async Task ReplaceAsync(Invocation run, ulong old, NodeAddress node, CancellationToken token)
    {
        // If the command is being rerun, this list already contains the new node.
        SiteNode[] before = await NodesAsync(run, token);
        if (before.FirstOrDefault(known => known.NodeId == old) is not { } replaced)
            throw new CommandException(ExitCode.Failed, $"node {old} is not a member of this site",
                "run `regatta node list` to see the nodes");
        if (node.Id != old)
        {
            ThrowIfTaken(node, before);
            // Refuse a "new" node that is already a member. Otherwise a mistyped ID would remove the old node without confirmation and add
            // no replacement.
            if (replaced.State != SiteNode.Types.State.Leaving
                && before.Any(known => known.NodeId == node.Id && known.State == SiteNode.Types.State.Member))
                throw new CommandException(ExitCode.Failed, $"node {node.Id} has already joined this site, so it cannot be added",
                    $"if node {node.Id} is the replacement, finish with `regatta node remove {old}`; otherwise, choose an unused ID");
        }

        if (!before.Any(known => known.NodeId == node.Id && known.Address == node.Address))
            Explain(node, (await run.Client.Site.ChangeNodeAsync(node.Id, node.Address, token)).Nodes, run.Context);
        if (node.Id != old)
        {
            await WaitAsync(
                run, nodes => nodes.Any(known => known.NodeId == node.Id && known.State == SiteNode.Types.State.Member), token);
        }

        await PrintAsync(run, node.Id != old ? await RemoveAsync(run, old, token) : await NodesAsync(run, token));
    }

    private static void ThrowIfTaken(NodeAddress node, SiteNode[] nodes)
    {
        if (nodes.FirstOrDefault(known => known.NodeId == node.Id) is { Votes: > 0 } member && member.Address != node.Address)
            throw new CommandException(ExitCode.Failed, $"node {node.Id} is already a member of this site, at {member.Address}",
                $"choose an unused ID; to move the node, stop it and run `regatta node add {node.Id}={node.Address} --replace {node.Id}`");
    }

    private static Argument<NodeAddress> MakeAddress() => new("NODE")
    {
        Description = "ID of the new node, and the HOST:PORT where its peers can reach it.",
        HelpName = "ID=HOST:PORT",
        CustomParser = result =>
        {
            string text = result.Tokens[0].Value;
            int equals = text.IndexOf('=', StringComparison.Ordinal);
            if (equals > 0 && equals + 1 < text.Length
                && ulong.TryParse(text.AsSpan(0, equals), NumberStyles.None, CultureInfo.InvariantCulture, out ulong id))
                return new NodeAddress(id, text[(equals + 1)..]);
            result.AddError($"NODE must be ID=HOST:PORT, not {text}");
            return null;
        },
    };

    private static async Task<SiteNode[]> NodesAsync(Invocation run, CancellationToken token) =>
        [.. (await run.Client.Site.NodesAsync(token)).Nodes];

    /// <summary>Removes a node from the site, waits until it has left, and returns the remaining nodes.</summary>
    private static async Task<IEnumerable<SiteNode>> RemoveAsync(Invocation run, ulong node, CancellationToken token)
    {
        // If the node that receives this call is the one being removed, it replies only after it has left, and cannot be polled afterwards.
        // So use a long timeout, and check the reply before polling.
        using RegattaClient client = PatientClient.Of(run, PatientClient.FetchTimeout);
        ChangeNodeResponse reply = await client.Site.ChangeNodeAsync(node, "", token);
        return HasLeft(reply.Nodes) ? reply.Nodes : await WaitAsync(run, HasLeft, token);

        bool HasLeft(IEnumerable<SiteNode> nodes) => nodes.All(known => known.NodeId != node);
    }

    private static Task<SiteNode[]> WaitAsync(Invocation run, Func<IEnumerable<SiteNode>, bool> isDone, CancellationToken token)
    {
        SiteNode[] nodes = [];
        return ProgressDisplay.RunAsync(run.Context, Describe, async () =>
        {
            while (!isDone(nodes = await NodesAsync(run, token)))
                await Task.Delay(PollInterval, run.Context.Clock, token);
            return nodes;
        });

        string Describe() => nodes.FirstOrDefault(static node => node.State != SiteNode.Types.State.Member) is { } changing
            ? $"node {changing.NodeId} votes in {changing.Votes} of {changing.Tables} tables"
            : "waiting for the nodes";
    }

    private static Task PrintAsync(Invocation run, IEnumerable<SiteNode> nodes) => run.PrintRowsAsync(Columns, nodes.Select(Row));

    private static object[] Row(SiteNode node) =>
        [node.NodeId, node.Address, StateWords.Of(node.State), node.Votes, node.Tables, node.IsConnected ? "yes" : "no"];

    /// <summary>Tells the operator how to start a node that is waiting to join.</summary>
    private static void Explain(NodeAddress node, IEnumerable<SiteNode> nodes, CommandContext context)
    {
        if (nodes.FirstOrDefault(known => known.NodeId == node.Id) is not { State: SiteNode.Types.State.Joining })
            return;
        string members = string.Join(',', nodes.Where(static known => known.State != SiteNode.Types.State.Leaving)
            .Select(static known => $"{known.NodeId}={known.Address}"));
        context.Error.WriteLine(
            $"Start node {node.Id} with an empty data directory and the same settings as the other nodes, except for these:");
        context.Error.WriteLine(
            $"  --raft.join true --raft.node-id {node.Id} --raft.address ADDRESS:PORT --raft.initial-members {members}");
    }

    /// <summary>A new node as given on the command line: its id and its peer address (HOST:PORT).</summary>
    private sealed record NodeAddress(ulong Id, string Address);
}
