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

internal static class SiteNodeCommands
{
    private static readonly TimeSpan MembershipPollInterval = TimeSpan.FromMilliseconds(200);

    // A health check asks all nodes, and the leader site.
    private static readonly TimeSpan HealthPollInterval = TimeSpan.FromSeconds(5);

    private static readonly string[] OutputColumns = ["node", "address", "state", "votes", "tables", "connected"];

    public static Command Create(CommonCliOptions common) =>
        common.WithClientOptions(new Command("node", "Add, remove and replace nodes in a running site.")
        {
            BuildList(common), NodeConfigCommand.Create(common), BuildAdd(common), BuildRemove(common),
        });

    private static Command BuildList(CommonCliOptions common)
    {
        Command command = new(
            "list", "List the nodes of the site, and in how many of its tables each one votes. The catalogue counts as a table.");
        return common.SetAction(command, async (run, token) =>
        {
            SiteNode[] nodes = await ListNodesAsync(run, token);
            Dictionary<string, Member> members =
                (await run.Client.Cluster.MembersAsync(token)).Members.ToDictionary(static entry => entry.Id);
            await run.PrintRowsAsync([.. OutputColumns, "name", "client_url"], nodes.Select(object?[] (node) =>
            {
                Member? member = members.GetValueOrDefault($"{node.NodeId}");
                return [.. ToRow(node), member?.Name, member?.ClientURLs.FirstOrDefault()];
            }));
        });
    }

    private static Command BuildAdd(CommonCliOptions common)
    {
        Argument<NodeAddress> address = CreateAddressArgument();
        ValueOption<ulong?> replace = new("--replace", "ID",
            "Wait until the new node has every table, then remove this node, even if it is lost. Safe to run again. Use the same ID for "
                + "both to move a node and its data directory to a new address.");
        Command command = new(
            "add", "Add a node to the site and print the settings it needs. The node joins when you start it. Add one node at a time.")
        {
            address, replace,
        };
        return common.SetAction(command, async (run, token) =>
        {
            await run.PinSiteAsync(token);
            NodeAddress node = run.Get(address);
            if (run.Get(replace) is { } oldId)
            {
                await ReplaceAsync(run, oldId, node, token);
                return;
            }

            ThrowIfIdInUse(node, await ListNodesAsync(run, token));
            ChangeNodeResponse reply = await run.Client.Site.ChangeNodeAsync(node.Id, node.Address, token);
            await PrintAsync(run, reply.Nodes);
            PrintJoinInstructions(node, reply.Nodes, run.Context);
        });
    }

    private static Command BuildRemove(CommonCliOptions common)
    {
        Positional<ulong> nodeId = new("NODE", "ID of the node.");
        Command command = new("remove",
            "Remove a node from the site, even if it is lost. Prints a plan, asks for confirmation, and waits until the node is removed "
                + "from every table. You can then stop the node.") { nodeId };
        ConfirmationPrompt confirmation = new(command);
        return common.SetAction(command, async (run, token) =>
        {
            await run.PinSiteAsync(token);
            ulong id = run.Get(nodeId);
            IEnumerable<string> plan = DescribeRemoval(id, await ListNodesAsync(run, token), await ListUnavailableTablesAsync(run, token));
            if (!await confirmation.ConfirmAsync(run, plan, $"{id}", token))
            {
                await run.CheckAsync(client => client.Site.ChangeNodeAsync(id, "", token));
                return;
            }

            await PrintAsync(run, await RemoveAsync(run, id, token));
        });
    }

    private static IEnumerable<string> DescribeRemoval(ulong id, SiteNode[] nodes, string[] unavailableTables)
    {
        if (nodes.FirstOrDefault(node => node.NodeId == id) is { } target)
        {
            string state = target.IsConnected ? "running" : "not connected";
            yield return $"remove node {id} at {target.Address}, which is {state}; its copy of the tables and its id cannot be used again";
        }
        else
        {
            yield return $"remove node {id}, which the site does not list";
        }

        foreach (SiteNode node in nodes.Where(node => node.NodeId != id && node.State != SiteNode.Types.State.Leaving))
            yield return $"node {node.NodeId} remains: it votes in {node.Votes} of {node.Tables} tables"
                + (node.IsConnected ? "" : ", and is not connected");
        if (unavailableTables.Length > 0)
            yield return $"the removal waits for {DescribeUnavailable(unavailableTables)}";
    }

    private static async Task ReplaceAsync(CommandInvocation run, ulong oldId, NodeAddress node, CancellationToken token)
    {
        // If the command is being rerun, this list already contains the new node.
        SiteNode[] currentNodes = await ListNodesAsync(run, token);
        if (currentNodes.FirstOrDefault(peer => peer.NodeId == oldId) is not { } oldNode)
            throw new CommandException(ExitCode.Failed, $"node {oldId} is not a member of this site",
                "run `regatta node list` to see the nodes");
        if (node.Id != oldId)
        {
            ThrowIfIdInUse(node, currentNodes);
            // Refuse a "new" node that is already a member. Otherwise a mistyped ID would remove the old node without confirmation and add
            // no replacement.
            if (oldNode.State != SiteNode.Types.State.Leaving
                && currentNodes.Any(peer => peer.NodeId == node.Id && peer.State == SiteNode.Types.State.Member))
                throw new CommandException(ExitCode.Failed, $"node {node.Id} has already joined this site, so it cannot be added",
                    $"if node {node.Id} is the replacement, finish with `regatta node remove {oldId}`; otherwise, choose an unused ID");
        }

        if (!currentNodes.Any(peer => peer.NodeId == node.Id && peer.Address == node.Address))
            PrintJoinInstructions(node, (await run.Client.Site.ChangeNodeAsync(node.Id, node.Address, token)).Nodes, run.Context);
        if (node.Id != oldId)
        {
            await WaitForNodesAsync(
                run, nodes => nodes.Any(peer => peer.NodeId == node.Id && peer.State == SiteNode.Types.State.Member), token);
        }

        if (node.Id == oldId)
            await PrintAsync(run, await ListNodesAsync(run, token));
        else
            await PrintAsync(run, await RemoveAsync(run, oldId, token));
    }

    private static void ThrowIfIdInUse(NodeAddress node, SiteNode[] nodes)
    {
        if (nodes.FirstOrDefault(peer => peer.NodeId == node.Id) is { Votes: > 0 } member && member.Address != node.Address)
            throw new CommandException(ExitCode.Failed, $"node {node.Id} is already a member of this site, at {member.Address}",
                $"choose an unused ID; to move the node, stop it and run `regatta node add {node.Id}={node.Address} --replace {node.Id}`");
    }

    private static Argument<NodeAddress> CreateAddressArgument() => new("NODE")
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

    private static async Task<SiteNode[]> ListNodesAsync(CommandInvocation run, CancellationToken token) =>
        [.. (await run.Client.Site.NodesAsync(token)).Nodes];

    /// <summary>Returns the tables that have no leader, or that the node cannot serve. The members of such a table cannot change.</summary>
    private static async Task<string[]> ListUnavailableTablesAsync(CommandInvocation run, CancellationToken token)
    {
        HealthResponse health = await run.Client.Site.HealthAsync(token);
        return [.. health.Tables.Where(static table => table.Leader == 0 || table.Fault.Length > 0).Select(static table => table.Name)];
    }

    private static string DescribeUnavailable(string[] tables)
    {
        string names = ShortList.Format([.. tables.Select(static name => $"'{name}'")]);
        string subject = tables.Length == 1 ? $"table {names}, which is" : $"tables {names}, which are";
        return $"{subject} unavailable: see `regatta status`";
    }

    private static async Task<IEnumerable<SiteNode>> RemoveAsync(CommandInvocation run, ulong node, CancellationToken token)
    {
        // If the node that receives this call is the one being removed, it replies only after it has left, and cannot be polled afterwards.
        // So use a long timeout, and check the reply before polling.
        using RegattaClient client = LongRunningCall.CreateClient(run, LongRunningCall.TableFetchTimeout);
        ChangeNodeResponse reply =
            await ShowProgressAsync(run, () => $"removing node {node}", () => client.Site.ChangeNodeAsync(node, "", token), token);
        if (HasLeft(reply.Nodes))
            return reply.Nodes;
        return await WaitForNodesAsync(run, HasLeft, token);

        bool HasLeft(IEnumerable<SiteNode> nodes) => nodes.All(peer => peer.NodeId != node);
    }

    private static Task<SiteNode[]> WaitForNodesAsync(
        CommandInvocation run, Func<IEnumerable<SiteNode>, bool> isDone, CancellationToken token)
    {
        SiteNode[] nodes = [];
        return ShowProgressAsync(run, Describe, PollAsync, token);

        async Task<SiteNode[]> PollAsync()
        {
            while (!isDone(nodes = await ListNodesAsync(run, token)))
                await Task.Delay(MembershipPollInterval, run.Context.Clock, token);
            return nodes;
        }

        string Describe()
        {
            if (nodes.FirstOrDefault(static node => node.State != SiteNode.Types.State.Member) is { } pendingNode)
                return $"node {pendingNode.NodeId} votes in {pendingNode.Votes} of {pendingNode.Tables} tables";
            return "waiting for the nodes";
        }
    }

    /// <summary>Shows the progress of a change of the site's nodes, and names the tables that keep it from finishing.</summary>
    private static async Task<T> ShowProgressAsync<T>(
        CommandInvocation run, Func<string> describe, Func<Task<T>> work, CancellationToken token)
    {
        string[] tables = [];
        using CancellationTokenSource finished = CancellationTokenSource.CreateLinkedTokenSource(token);
        Task polling = PollHealthAsync();
        try
        {
            return await ProgressDisplay.RunAsync(run.Context, Describe, work);
        }
        finally
        {
            await finished.CancelAsync();
            // A node that has removed itself stops answering. The work reports every failure that matters.
            await polling.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }

        async Task PollHealthAsync()
        {
            while (true)
            {
                await Task.Delay(HealthPollInterval, run.Context.Clock, finished.Token);
                tables = await ListUnavailableTablesAsync(run, finished.Token);
            }
        }

        string Describe() => tables is [_, ..] unavailable ? $"{describe()}; waiting for {DescribeUnavailable(unavailable)}" : describe();
    }

    private static Task PrintAsync(CommandInvocation run, IEnumerable<SiteNode> nodes) =>
        run.PrintRowsAsync(OutputColumns, nodes.Select(ToRow));

    private static object[] ToRow(SiteNode node) =>
        [node.NodeId, node.Address, StateNames.ToSnakeCase(node.State), node.Votes, node.Tables, node.IsConnected ? "yes" : "no"];

    private static void PrintJoinInstructions(NodeAddress node, IEnumerable<SiteNode> nodes, CommandContext context)
    {
        if (nodes.FirstOrDefault(peer => peer.NodeId == node.Id) is not { State: SiteNode.Types.State.Joining })
            return;
        string members = string.Join(',', nodes.Where(static peer => peer.State != SiteNode.Types.State.Leaving)
            .Select(static peer => $"{peer.NodeId}={peer.Address}"));
        context.StandardError.WriteLine(
            $"Start node {node.Id} with an empty data directory and the same settings as the other nodes, except for these:");
        context.StandardError.WriteLine(
            $"  --raft.join true --raft.node-id {node.Id} --raft.address ADDRESS:PORT --raft.initial-members {members}");
    }

    private sealed record NodeAddress(ulong Id, string Address);
}
