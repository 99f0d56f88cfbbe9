using Microsoft.Extensions.Hosting.Systemd;
using Microsoft.Extensions.Logging;
using Regatta.Cli.Output;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Node;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Platform;
using Regatta.Server.Options;

namespace Regatta.Cli.Nodes;

internal static class NodeRunner
{
    /// <summary>The line printed once all nodes are ready. Scripts wait for it.</summary>
    public const string ReadyLine = "ready";

    private static readonly TimeSpan ReadyPollInterval = TimeSpan.FromMilliseconds(200);

    /// <summary>
    /// The maximum time for which warnings are hidden while several nodes start together. It is normally enough for them to connect to each
    /// other, even on a busy machine.
    /// </summary>
    private static readonly TimeSpan StartupWarningMutePeriod = TimeSpan.FromSeconds(30);

    // The number of failed readiness checks to tolerate before printing "not ready". The first few normally fail, because the tables have
    // not elected their Raft leaders yet.
    private const int ReadyPollsBeforeWarning = 15;

    /// <param name="options">The options of each node. Logging and telemetry for the whole process use the first node's options.</param>
    /// <param name="supervisor">Work to run alongside the nodes, or null for none.</param>
    /// <param name="readSettings">Reads the only node's settings again at a SIGHUP. Null if they cannot change.</param>
    /// <returns>0 after a requested stop, 1 if a node could not start or failed.</returns>
    public static async Task<int> RunAsync(
        IReadOnlyList<NodeOptions> options, CommandContext context, NodeRunnerHooks? supervisor, Func<EffectiveSettings>? readSettings,
        CancellationToken stop)
    {
        MallocTuning.Configure();
        // Replace the system clock with BootClock, which keeps counting while the machine is suspended.
        TimeProvider clock = context.Clock == TimeProvider.System ? BootClock.Instance : context.Clock;
        long startedAt = clock.GetTimestamp();
        bool areStarted = options.Count == 1;
        ReloadableSettings settings = new(options[0].LogLevel);
        // Nodes that start together cannot reach each other at first, so hide warnings unless startup takes unusually long.
        // Likewise, the nodes of `regatta dev` lose each other when they stop together.
        using ILoggerFactory loggers = ConsoleLoggingSetup.CreateFactory(
            options[0], settings, context,
            () => (supervisor is not null && stop.IsCancellationRequested)
                || (!Volatile.Read(ref areStarted) && clock.GetElapsedTime(startedAt) < StartupWarningMutePeriod));
        await using SettingsReloader? reloader = context.Sighup is { } sighup && readSettings is not null
            ? new(sighup, readSettings, options[0], settings, loggers.CreateLogger<SettingsReloader>())
            : null;
        using TelemetryExporter? telemetry = TelemetryExporter.StartIfConfigured(options[0]);
        using IdleHeapTrimmer? heap = clock is BootClock ? new(clock) : null;
        try
        {
            await using InProcessNodes nodes = await InProcessNodes.StartAsync(options, settings, loggers, clock, stop);
            Volatile.Write(ref areStarted, true);
            List<string> banner = [.. supervisor?.GetBanner(nodes) ?? nodes.All.SelectMany(FormatAddresses)];
            await context.PrintAsync(output => banner.ForEach(output.WriteLine));
            using CancellationTokenSource running = CancellationTokenSource.CreateLinkedTokenSource(stop);
            Task readyTask = NotifyWhenReadyAsync(nodes, supervisor, context, running.Token);
            Task supervisorTask = supervisor?.RunAlongsideNodesAsync(nodes, running.Token) ?? Task.CompletedTask;
            await nodes.AnyStopped.WaitAsync(stop).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            await running.CancelAsync();
            await Task.WhenAll(readyTask, supervisorTask);
            return ReportExits(options, await nodes.StopAsync(), context.StandardError);
        }
        catch (NodeStartException e)
        {
            throw new CommandException(ExitCode.Failed, e.Message);
        }
        catch (OperationCanceledException) when (stop.IsCancellationRequested)
        {
            // A stop was requested while the nodes were starting.
            return ExitCode.Ok;
        }
    }

    internal static int ReportExits(IReadOnlyList<NodeOptions> options, IReadOnlyList<NodeExit> exits, TextWriter error)
    {
        int code = ExitCode.Ok;
        foreach ((NodeOptions nodeOptions, NodeExit exit) in options.Zip(exits).Where(pair => pair.Second.Code != ExitCode.Ok))
        {
            code = exit.Code;
            CliErrorPrinter.Write(
                error, $"{InProcessNodes.GetDisplayName(nodeOptions, options.Count)} stopped: {exit.Reason}",
                "acknowledged writes are on disk; fix the cause and start the node again");
        }
        return code;
    }

    private static IEnumerable<string> FormatAddresses(StartedNode node)
    {
        yield return $"clients: {node.Node.ApiAddress.EndPoint}";
        foreach ((string table, ListenAddress etcd) in node.Node.EtcdAddresses)
            yield return $"etcd:    {etcd.EndPoint} (table '{table}')";
        if (node.Node.ReplicationAddress is { } replication)
            yield return $"sites:   {replication.EndPoint}";
        yield return $"health:  {node.Node.RestAddress}/readyz";
        yield return $"metrics: {node.Node.RestAddress}/metrics";
        yield return $"console: {node.Node.RestAddress}/";
        yield return $"data:    {node.Options.DataDirectory}";
    }

    /// <summary>
    /// Waits until every table accepts writes on every node, then prints "ready" and notifies systemd. If the wait is long, prints the
    /// reason once. While any table is damaged, "ready" is not printed, even though the other tables are available.
    /// </summary>
    private static async Task NotifyWhenReadyAsync(
        InProcessNodes nodes, NodeRunnerHooks? supervisor, CommandContext context, CancellationToken stop)
    {
        try
        {
            using PeriodicTimer timer = new(ReadyPollInterval, context.Clock);
            for (int pollCount = 0; nodes.NotReadyReasons is { Count: > 0 } reasons; pollCount++)
            {
                if (pollCount == ReadyPollsBeforeWarning)
                    CliErrorPrinter.Write(context.StandardError, "not ready: " + string.Join("; ", reasons),
                        "other tables are available; /readyz shows when all are ready");
                await timer.WaitForNextTickAsync(stop);
            }
            await (supervisor?.PrepareAsync(nodes, stop) ?? Task.CompletedTask);
            if (supervisor is null)
                await context.PrintLineAsync(ReadyLine);
            else
                await context.PrintAsync(output => supervisor.WriteReady(nodes, output));
            // Lets `systemctl start` return. Does nothing outside systemd.
            new SystemdNotifier().Notify(ServiceState.Ready);
        }
        catch (OperationCanceledException) when (stop.IsCancellationRequested)
        {
            // The nodes were stopped before they were ready.
        }
    }
}

/// <summary>Callbacks that let <c>regatta dev</c> print its own startup message and control the running nodes.</summary>
/// <param name="GetBanner">Called once the nodes have started. Returns the lines to print instead of the usual list of addresses.</param>
/// <param name="WriteReady">Called once all nodes are ready. Writes what to print instead of the usual line.</param>
/// <param name="RunAlongsideNodesAsync">Runs alongside the nodes. It is cancelled before they are stopped.</param>
internal sealed record NodeRunnerHooks(
    Func<InProcessNodes, IEnumerable<string>> GetBanner, Action<InProcessNodes, BufferedOutput> WriteReady,
    Func<InProcessNodes, CancellationToken, Task> RunAlongsideNodesAsync)
{
    /// <summary>Called once all nodes are ready, before <see cref="WriteReady"/>.</summary>
    public Func<InProcessNodes, CancellationToken, Task> PrepareAsync { get; init; } = static (_, _) => Task.CompletedTask;
}
