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
internal sealed class StartedNodes : IAsyncDisposable
{
    private readonly ReloadableSettings _settings;
    private readonly ILoggerFactory _loggers;
    private readonly TimeProvider _clock;
    private volatile TaskCompletionSource _restarted = new(TaskCreationOptions.RunContinuationsAsynchronously);

    private StartedNodes(ImmutableArray<StartedNode> all, ReloadableSettings settings, ILoggerFactory loggers, TimeProvider clock) =>
        (All, _settings, _loggers, _clock) = (all, settings, loggers, clock);

    /// <summary>All nodes, in the same order as the options passed to <c>StartAsync</c>.</summary>
    public ImmutableArray<StartedNode> All { get; private set; }

    /// <summary>
    /// The reasons why some tables do not accept writes. If the process runs several nodes, each reason starts with its node's name.
    /// </summary>
    public IReadOnlyList<string> NotReadyReasons =>
    [
        .. Alive.SelectMany(started => started.Node.NotReadyReasons.Select(
            reason => All.Length == 1 ? reason : $"{Name(started.Options, All.Length)}: {reason}")),
    ];

    /// <summary>Completes when any node stops, except for nodes that were deliberately killed.</summary>
    public Task AnyStopped => WaitForStopAsync();

    private IEnumerable<StartedNode> Alive => All.Where(static node => !node.IsKilled);

    /// <summary>Starts all nodes concurrently, and waits until they have started. If one fails to start, stops the others.</summary>
    /// <exception cref="NodeStartException">A node cannot start. If there are several nodes, the message says which one.</exception>
    public static async Task<StartedNodes> StartAsync(
        IReadOnlyList<NodeOptions> options, ReloadableSettings settings, ILoggerFactory loggers, TimeProvider clock,
        CancellationToken stop) =>
        new([.. await StartTogetherAsync(options, options.Count, settings, loggers, clock, stop)], settings, loggers, clock);

    /// <summary>Returns the name to use for a node in messages, such as "node 2", or "the node" if the process runs only one.</summary>
    public static string Name(NodeOptions options, int nodes) =>
        nodes == 1 ? "the node" : options.NodeName is { Length: > 0 } name ? $"node {name}" : $"node {options.RaftNodeId}";

    /// <summary>Stops all nodes concurrently.</summary>
    /// <returns>The reason why each node stopped, in the same order as <c>All</c>.</returns>
    public async Task<NodeExit[]> StopAsync()
    {
        await Task.WhenAll(All.Select(node => node.Node.StopAsync(CancellationToken.None)));
        return await Task.WhenAll(All.Select(node => node.Node.Stopped));
    }

    public async ValueTask DisposeAsync() => await StopAsync();

    /// <summary>Stops the selected nodes immediately, aborting their requests in progress. The other nodes keep running.</summary>
    public Task KillAsync(Func<NodeOptions, bool> isChosen)
    {
        All = [.. All.Select(node => isChosen(node.Options) ? node with { IsKilled = true } : node)];
        return Task.WhenAll(
            All.Where(static node => node.IsKilled).Select(static node => node.Node.StopAsync(new CancellationToken(canceled: true))));
    }

    /// <summary>Restarts the killed nodes that match the predicate.</summary>
    /// <exception cref="NodeStartException">One of them cannot start. In that case, they all stay down.</exception>
    public async Task RestartAsync(Func<NodeOptions, bool> isChosen, CancellationToken stop)
    {
        NodeOptions[] killed = [.. All.Where(static node => node.IsKilled).Select(static node => node.Options).Where(isChosen)];
        StartedNode[] started = await StartTogetherAsync(killed, All.Length, _settings, _loggers, _clock, stop);
        All = [.. All.Select(node => started.FirstOrDefault(again => ReferenceEquals(again.Options, node.Options), node))];
        Interlocked.Exchange(ref _restarted, new TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)).SetResult();
    }

    private async Task WaitForStopAsync()
    {
        Task ended;
        do
            ended = await Task.WhenAny([_restarted.Task, .. Alive.Select(static Task (node) => node.Node.Stopped)]);
        while (!Alive.Any(node => node.Node.Stopped == ended));
    }

    /// <summary>Starts the given nodes concurrently. If one fails to start, stops the others and throws.</summary>
    /// <param name="total">The number of nodes in the process, including those that this call does not start.</param>
    private static async Task<StartedNode[]> StartTogetherAsync(
        IReadOnlyList<NodeOptions> options, int total, ReloadableSettings settings, ILoggerFactory loggers, TimeProvider clock,
        CancellationToken stop)
    {
        using CancellationTokenSource starting = CancellationTokenSource.CreateLinkedTokenSource(stop);
        Task<RegattaNode>[] starts = [.. options.Select(one => RegattaNode.StartAsync(
            one with { OpenFiles = one.OpenFiles.DividedAmong(total) },
            settings, Named(loggers, one, total), clock, starting.Token))];
        Task<RegattaNode>? failed = null;
        await foreach (Task<RegattaNode> start in Task.WhenEach(starts))
        {
            if (start.IsCompletedSuccessfully || failed is not null)
                continue;
            failed = start;
            // Cancel the other nodes' startup, because they could be waiting for the failed node.
            await starting.CancelAsync();
        }
        StartedNode[] started = [.. await Task.WhenAll(
            options.Zip(starts).Where(pair => pair.Second.IsCompletedSuccessfully).Select(StartedAsync))];
        if (failed is null)
            return started;
        await Task.WhenAll(started.Select(node => node.Node.StopAsync(CancellationToken.None)));
        throw await ReasonAsync(options[Array.IndexOf(starts, failed)], total, failed);
    }

    private static async Task<StartedNode> StartedAsync((NodeOptions Options, Task<RegattaNode> Start) pair) =>
        new(pair.Options, await pair.Start);

    private static async Task<Exception> ReasonAsync(NodeOptions options, int nodes, Task<RegattaNode> failed)
    {
        try
        {
            await failed;
            throw new InvalidOperationException("a start that has failed has no reason");
        }
        catch (NodeStartException e)
        {
            return new NodeStartException($"{Name(options, nodes)} cannot start: {e.Message}", e);
        }
    }

    private static ILoggerFactory Named(ILoggerFactory loggers, NodeOptions options, int nodes) =>
        nodes == 1 ? loggers : new NodeLoggers(loggers, options.EffectiveNodeName);
}

/// <summary>A node and the options it was started with.</summary>
/// <param name="Options">The node's options.</param>
internal sealed record StartedNode(NodeOptions Options, RegattaNode Node, bool IsKilled = false);
