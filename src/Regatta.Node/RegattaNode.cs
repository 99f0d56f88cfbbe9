using Microsoft.Extensions.Logging;
using Regatta.Node.Composition;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Server;
using Regatta.Server.Catalogue;
using Regatta.Server.Composition;
using Regatta.Server.Health;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Tables.Hosting;

namespace Regatta.Node;

/// <summary>
/// A running Regatta node, with its data directory, Raft groups and ports. Several may run in one process, each with its own directory and
/// ports; they share no state. All members are thread-safe.
/// </summary>
public sealed partial class RegattaNode : IAsyncDisposable
{
    // How long to wait for the shutdown after a failure. Longer than the ten seconds that a normal shutdown can take.
    private static readonly TimeSpan FailureStopTimeout = TimeSpan.FromSeconds(15);

    private readonly NodeHost _host;
    private readonly TimeProvider _time;
    private readonly IGroupHost _groupHost;
    private readonly ServedTables _servedTables;
    private readonly NodeReadiness _readiness;
    private readonly ILogger _logger;
    private readonly CancellationTokenSource _stopping = new();
    private readonly TaskCompletionSource<NodeExit> _stopped = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly Lock _gate = new();
    private readonly Task _reconcileTask;
    private readonly Task _failureMonitor;
    private Task? _stopTask;

    private RegattaNode(NodeHost host, IServiceProvider provider, ListenAddress rest, ILogger logger)
    {
        (_host, Services, _logger, _time) = (host, provider, logger, provider.Get<TimeProvider>());
        (_groupHost, _servedTables, _readiness) = (provider.Get<IGroupHost>(), provider.Get<ServedTables>(), provider.Get<NodeReadiness>());
        NodeAddresses addresses = provider.Get<NodeAddresses>();
        (ApiAddress, EtcdAddresses, RestAddress) = (addresses.ApiAddress, addresses.EtcdPorts, rest);
        ReplicationAddress = provider.Get<GrpcPorts>().ReplicationAddress;
        _reconcileTask =
            provider.Get<FailingLoops>().RunAsync(nameof(TablesStartup), () => provider.Get<TablesStartup>().RunAsync(_stopping.Token));
        _failureMonitor = StopOnFailureAsync(provider.Get<BackgroundLoopFailure>().Cause);
    }

    /// <summary>The address that the node listens on for clients, with the actual port number.</summary>
    public ListenAddress ApiAddress { get; }

    /// <summary>The address for follower sites, with the actual port number. Null if that port is disabled.</summary>
    public ListenAddress? ReplicationAddress { get; }

    /// <summary>The etcd API address of each table that has one, with the actual port number.</summary>
    public IReadOnlyDictionary<string, ListenAddress> EtcdAddresses { get; }

    /// <summary>Address of /healthz, /readyz and /metrics.</summary>
    public ListenAddress RestAddress { get; }

    /// <summary>The reasons why the node is not ready. Empty if all its tables accept writes.</summary>
    public IReadOnlyList<string> NotReadyReasons => [.. _readiness.GetNotReadyReasons().ToMessages()];

    /// <summary>Completes after everything was closed: after <see cref="StopAsync"/>, or after a failure that stopped the node.</summary>
    public Task<NodeExit> Stopped => _stopped.Task;

    /// <summary>The node's service provider. Valid until the node has stopped.</summary>
    internal IServiceProvider Services { get; }

    /// <summary>
    /// Starts a node. Normally, all undamaged tables accept writes when this returns. Writes become available later if the site has no
    /// quorum, or is still checking whether another site was promoted; see <see cref="NotReadyReasons"/>.
    /// </summary>
    /// <param name="loggers">The logger factory. The node does not dispose it.</param>
    /// <exception cref="NodeStartException">The node cannot start with these options; the message says what to change.</exception>
    public static Task<RegattaNode> StartAsync(
        NodeOptions options, ReloadableSettings settings, ILoggerFactory loggers, TimeProvider time,
        CancellationToken cancellationToken) =>
        StartAsync(options, new NodeEnvironment { Settings = settings }, loggers, time, cancellationToken);

    /// <summary>
    /// Stops accepting calls, waits for running calls, and closes all files. This takes at most 10 seconds; cancel
    /// <paramref name="abortToken"/> to stop sooner. Acknowledged writes are already on disk. Idempotent.
    /// </summary>
    public Task StopAsync(CancellationToken abortToken = default) => StopOnceAsync(NodeExit.Requested, abortToken);

    public async ValueTask DisposeAsync() => await StopAsync();

    internal static async Task<RegattaNode> StartAsync(
        NodeOptions options, NodeEnvironment environment, ILoggerFactory loggers, TimeProvider time, CancellationToken cancellationToken)
    {
        string[] problems = [.. CrossOptionValidator.Validate(options)];
        if (problems.Length > 0)
            throw new NodeStartException(string.Join("; ", problems));
        RecordingLoggerFactory log = new(loggers, time);
        NodeHost host = new(options, environment, log, time);
        (IServiceProvider provider, ListenAddress rest) = await host.StartAsync(cancellationToken);
        RegattaNode node = new(host, provider, rest, log.CreateLogger<RegattaNode>());
        node.LogStarted(options.RaftNodeId, node.ApiAddress, rest, node._servedTables.Snapshot.Tables.Count);
        return node;
    }

    // Stops the node when the disk fails, or when a background loop does, such as the one that opens and closes tables.
    private async Task StopOnFailureAsync(Task<string> loopFailure)
    {
        // Yield, so that the constructor can store this method's task first. The code below may start a shutdown, which awaits that task.
        await Task.Yield();
        Task completed = await Task.WhenAny(_groupHost.FatalFailure, _reconcileTask, loopFailure);
        if (_stopping.IsCancellationRequested)
            return;
        // A disk failure also makes the other tasks fail, so report it in preference to their errors.
        string cause;
        if (_groupHost.FatalFailure.IsCompleted)
        {
            cause = await _groupHost.FatalFailure;
        }
        else if (completed == loopFailure)
        {
            cause = await loopFailure;
        }
        else
        {
            string reason = _reconcileTask.Exception?.GetBaseException().Message ?? "its group has stopped";
            cause = $"the catalogue (the list of tables) cannot be read: {reason}";
        }

        _servedTables.Close("the node has failed and is stopping: " + cause);
        LogFailed(cause);
        // Awaiting the shutdown here would deadlock, because the shutdown awaits the current task.
        _ = StopOnceAsync(new NodeExit(_groupHost.Membership.IsRemoved ? 0 : 1, cause), CancellationToken.None);
    }

    private Task StopOnceAsync(NodeExit exit, CancellationToken abortToken)
    {
        lock (_gate)
            return _stopTask ??= Task.Run(() => StopCoreAsync(exit, abortToken), CancellationToken.None);
    }

    private async Task StopCoreAsync(NodeExit exit, CancellationToken abortToken)
    {
        _servedTables.Close(ServerError.Stopping.Message);
        LogStopping(exit.Reason);
        try
        {
            await CloseAsync(abortToken)
                .WaitAsync(exit.Code == 0 ? Timeout.InfiniteTimeSpan : FailureStopTimeout, _time, CancellationToken.None);
        }
        catch (TimeoutException)
        {
            // A component is stuck after the failure. Stop waiting for it, because the process must exit in order to be restarted.
        }
        finally
        {
            LogStopped(exit.Code);
            _stopped.TrySetResult(exit);
        }
    }

    private async Task CloseAsync(CancellationToken abortToken)
    {
        await _stopping.CancelAsync();
        await _host.CloseAsync(abortToken);
        await _reconcileTask.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await _failureMonitor.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        _stopping.Dispose();
    }

    [LoggerMessage(LogLevel.Information, "Node {NodeId} started with {Tables} tables: clients at {Api}, health and metrics at {Rest}")]
    private partial void LogStarted(long nodeId, ListenAddress api, ListenAddress rest, int tables);

    [LoggerMessage(
        LogLevel.Critical, "Node stopped after a failure: {Cause} Fix the cause and start the node again. Acknowledged writes are on disk")]
    private partial void LogFailed(string cause);

    [LoggerMessage(LogLevel.Information, "Node is stopping: {Reason}")]
    private partial void LogStopping(string reason);

    [LoggerMessage(LogLevel.Information, "Node stopped with exit code {Code}")]
    private partial void LogStopped(int code);
}
