using System.Collections.Immutable;
using Microsoft.Extensions.Logging;
using Regatta.Node;
using Regatta.Node.Options;
using Regatta.Node.Startup;

namespace Regatta.Cli.Nodes;

/// <summary>
/// The nodes of this process. They are started and stopped concurrently, because the nodes of a site wait for each other. Only one
/// caller at a time may kill, restart or stop them.
/// </summary>
internal sealed class InProcessNodes : IAsyncDisposable
{
    private readonly ReloadableSettings _settings;
    private readonly ILoggerFactory _loggers;
    private readonly TimeProvider _clock;
    private volatile TaskCompletionSource _nodeRestartedSignal = new(TaskCreationOptions.RunContinuationsAsynchronously);

    private InProcessNodes(ImmutableArray<StartedNode> all, ReloadableSettings settings, ILoggerFactory loggers, TimeProvider clock) =>
        (All, _settings, _loggers, _clock) = (all, settings, loggers, clock);

    /// <summary>All nodes, in the same order as the options passed to <c>StartAsync</c>.</summary>
    public ImmutableArray<StartedNode> All { get; private set; }

    /// <summary>
    /// The reasons why some tables do not accept writes. If the process runs several nodes, each reason starts with its node's name.
    /// </summary>
    public IReadOnlyList<string> NotReadyReasons =>
    [
        .. LiveNodes.SelectMany(node => node.Node.NotReadyReasons.Select(
            reason => All.Length == 1 ? reason : $"{GetDisplayName(node.Options, All.Length)}: {reason}")),
    ];

    /// <summary>Completes when any node stops, except for nodes that were deliberately killed.</summary>
    public Task AnyStopped => WaitForStopAsync();

    private IEnumerable<StartedNode> LiveNodes => All.Where(static node => !node.IsKilled);

    /// <summary>Starts all nodes concurrently, and waits until they have started. If one fails to start, stops the others.</summary>
    /// <exception cref="NodeStartException">A node cannot start. If there are several nodes, the message says which one.</exception>
    public static async Task<InProcessNodes> StartAsync(
        IReadOnlyList<NodeOptions> options, ReloadableSettings settings, ILoggerFactory loggers, TimeProvider clock,
        CancellationToken stop) =>
        new([.. await StartAllAsync(options, options.Count, settings, loggers, clock, stop)], settings, loggers, clock);

    public static string GetDisplayName(NodeOptions options, int nodeCount)
    {
        if (nodeCount == 1)
            return "the node";
        if (options.NodeName is { Length: > 0 } name)
            return $"node {name}";
        return $"node {options.RaftNodeId}";
    }

    /// <returns>The reason why each node stopped, in the same order as <c>All</c>.</returns>
    public async Task<NodeExit[]> StopAsync()
    {
        await Task.WhenAll(All.Select(node => node.Node.StopAsync(CancellationToken.None)));
        return await Task.WhenAll(All.Select(node => node.Node.Stopped));
    }

    public async ValueTask DisposeAsync() => await StopAsync();

    /// <summary>Stops the selected nodes immediately, aborting their requests in progress. The other nodes keep running.</summary>
    public Task KillAsync(Func<NodeOptions, bool> predicate)
    {
        All = [.. All.Select(node => predicate(node.Options) ? node with { IsKilled = true } : node)];
        return Task.WhenAll(
            All.Where(static node => node.IsKilled).Select(static node => node.Node.StopAsync(new CancellationToken(canceled: true))));
    }

    /// <exception cref="NodeStartException">One of the nodes cannot start. In that case, they all stay down.</exception>
    public async Task RestartAsync(Func<NodeOptions, bool> predicate, CancellationToken stop)
    {
        NodeOptions[] killed = [.. All.Where(static node => node.IsKilled).Select(static node => node.Options).Where(predicate)];
        StartedNode[] started = await StartAllAsync(killed, All.Length, _settings, _loggers, _clock, stop);
        All = [.. All.Select(node => started.FirstOrDefault(restarted => ReferenceEquals(restarted.Options, node.Options), node))];
        Interlocked.Exchange(ref _nodeRestartedSignal, new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously))
            .SetResult();
    }

    private async Task WaitForStopAsync()
    {
        Task completedTask;
        do
            completedTask = await Task.WhenAny([_nodeRestartedSignal.Task, .. LiveNodes.Select(static Task (node) => node.Node.Stopped)]);
        while (!LiveNodes.Any(node => node.Node.Stopped == completedTask));
    }

    /// <summary>Starts the given nodes concurrently. If one fails to start, stops the others and throws.</summary>
    /// <param name="nodeCount">The number of nodes in the process, including those that this call does not start.</param>
    private static async Task<StartedNode[]> StartAllAsync(
        IReadOnlyList<NodeOptions> options, int nodeCount, ReloadableSettings settings, ILoggerFactory loggers, TimeProvider clock,
        CancellationToken stop)
    {
        using CancellationTokenSource startupCts = CancellationTokenSource.CreateLinkedTokenSource(stop);
        Task<RegattaNode>[] startTasks = [.. options.Select(nodeOptions => RegattaNode.StartAsync(
            nodeOptions with { OpenFiles = nodeOptions.OpenFiles.DividedAmong(nodeCount) },
            settings, WithNodeName(loggers, nodeOptions, nodeCount), clock, startupCts.Token))];
        Task<RegattaNode>? failedTask = null;
        await foreach (Task<RegattaNode> start in Task.WhenEach(startTasks))
        {
            if (start.IsCompletedSuccessfully || failedTask is not null)
                continue;
            failedTask = start;
            // Cancel the other nodes' startup, because they could be waiting for the failed node.
            await startupCts.CancelAsync();
        }
        StartedNode[] started = [.. await Task.WhenAll(
            options.Zip(startTasks).Where(pair => pair.Second.IsCompletedSuccessfully).Select(ToStartedNodeAsync))];
        if (failedTask is null)
            return started;
        await Task.WhenAll(started.Select(node => node.Node.StopAsync(CancellationToken.None)));
        throw await GetStartErrorAsync(options[Array.IndexOf(startTasks, failedTask)], nodeCount, failedTask);
    }

    private static async Task<StartedNode> ToStartedNodeAsync((NodeOptions Options, Task<RegattaNode> Start) pair) =>
        new(pair.Options, await pair.Start);

    private static async Task<Exception> GetStartErrorAsync(NodeOptions options, int nodeCount, Task<RegattaNode> failedTask)
    {
        try
        {
            await failedTask;
            throw new InvalidOperationException("a start that has failed has no reason");
        }
        catch (NodeStartException e)
        {
            return new NodeStartException($"{GetDisplayName(options, nodeCount)} cannot start: {e.Message}", e);
        }
    }

    private static ILoggerFactory WithNodeName(ILoggerFactory loggers, NodeOptions options, int nodeCount) =>
        nodeCount == 1 ? loggers : new NodeLoggerFactory(loggers, options.EffectiveNodeName);
}

internal sealed record StartedNode(NodeOptions Options, RegattaNode Node, bool IsKilled = false);
