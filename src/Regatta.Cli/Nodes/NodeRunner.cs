using Microsoft.Extensions.Hosting.Systemd;
using Microsoft.Extensions.Logging;
using Regatta.Cli.Running;
using Regatta.Cli.Settings;
using Regatta.Node;
using Regatta.Node.Options;
using Regatta.Node.Startup;
using Regatta.Platform;
using Regatta.Server.Options;

namespace Regatta.Cli.Nodes;

/// <summary>Runs nodes in the foreground: starts them, prints their addresses, waits for a signal or a failure, and stops them.</summary>
internal static class NodeRunner
{
    /// <summary>The line printed once all nodes are ready. Scripts wait for it.</summary>
    public const string Ready = "ready";

    private static readonly TimeSpan ReadyInterval = TimeSpan.FromMilliseconds(200);

    /// <summary>
    /// The maximum time for which warnings are hidden while several nodes start together. It is normally enough for them to connect to each
    /// other, even on a busy machine.
    /// </summary>
    private static readonly TimeSpan UsualStart = TimeSpan.FromSeconds(30);

    // The number of failed readiness checks to tolerate before printing "not ready". The first few normally fail, because the tables have
    // not elected their Raft leaders yet.
    private const int UsualIntervals = 15;

    /// <param name="options">The options of each node. Logging and telemetry for the whole process use the first node's options.</param>
    /// <param name="context">Provides the output streams and the environment.</param>
    /// <param name="supervisor">Work to run alongside the nodes, or null for none.</param>
    /// <param name="readSettings">Reads the only node's settings again at a SIGHUP. Null if they cannot change.</param>
    /// <param name="stop">Cancelled to stop the nodes.</param>
    /// <returns>0 after a requested stop, 1 if a node could not start or failed.</returns>
    public static async Task<int> RunAsync(
        IReadOnlyList<NodeOptions> options, CommandContext context, NodeSupervisor? supervisor, Func<EffectiveSettings>? readSettings,
        CancellationToken stop)
    {
        NativeHeap.Configure();
        // Replace the system clock with BootClock, which keeps counting while the machine is suspended.
        TimeProvider clock = context.Clock == TimeProvider.System ? BootClock.Instance : context.Clock;
        long begun = clock.GetTimestamp();
        bool areStarted = options.Count == 1;
        ReloadableSettings settings = new(options[0].LogLevel);
        // Nodes that start together cannot reach each other at first, so hide warnings unless startup takes unusually long.
        using ILoggerFactory loggers = ConsoleLog.Open(
            options[0], settings, context, () => !Volatile.Read(ref areStarted) && clock.GetElapsedTime(begun) < UsualStart);
        await using SettingsReloader? reloader = context.Hangups is { } hangups && readSettings is not null
            ? new(hangups, readSettings, options[0], settings, loggers.CreateLogger<SettingsReloader>())
            : null;
        using Telemetry? telemetry = Telemetry.Open(options[0]);
        using ManagedHeap? heap = clock is BootClock ? new(clock) : null;
        try
        {
            await using StartedNodes nodes = await StartedNodes.StartAsync(options, settings, loggers, clock, stop);
            Volatile.Write(ref areStarted, true);
            await context.PrintLineAsync(string.Join('\n', supervisor?.Introduce(nodes) ?? nodes.All.SelectMany(Addresses)));
            using CancellationTokenSource running = CancellationTokenSource.CreateLinkedTokenSource(stop);
            Task ready = SayWhenReadyAsync(nodes, context, running.Token);
            Task supervising = supervisor?.RunAsync(nodes, running.Token) ?? Task.CompletedTask;
            await nodes.AnyStopped.WaitAsync(stop).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            await running.CancelAsync();
            await Task.WhenAll(ready, supervising);
            return Report(options, await nodes.StopAsync(), context.Error);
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

    /// <summary>Prints an error for each node that stopped unexpectedly, saying why it stopped.</summary>
    /// <returns>The exit code of the process.</returns>
    internal static int Report(IReadOnlyList<NodeOptions> options, IReadOnlyList<NodeExit> exits, TextWriter error)
    {
        int code = ExitCode.Ok;
        foreach ((NodeOptions one, NodeExit exit) in options.Zip(exits).Where(pair => pair.Second.Code != ExitCode.Ok))
        {
            code = exit.Code;
            ErrorReport.Write(
                error, $"{StartedNodes.Name(one, options.Count)} stopped: {exit.Reason}",
                "acknowledged writes are on disk; fix the cause and start the node again");
        }
        return code;
    }

    private static IEnumerable<string> Addresses(StartedNode started)
    {
        yield return $"clients: {started.Node.ApiAddress.EndPoint}";
        foreach ((string table, ListenAddress etcd) in started.Node.EtcdAddresses)
            yield return $"etcd:    {etcd.EndPoint} (table '{table}')";
        if (started.Node.ReplicationAddress is { } replication)
            yield return $"sites:   {replication.EndPoint}";
        yield return $"health:  {started.Node.RestAddress}/readyz";
        yield return $"metrics: {started.Node.RestAddress}/metrics";
        yield return $"console: {started.Node.RestAddress}/";
        yield return $"data:    {started.Options.DataDirectory}";
    }

    /// <summary>
    /// Waits until every table accepts writes on every node, then prints "ready" and notifies systemd. If the wait is long, prints the
    /// reason once. While any table is damaged, "ready" is not printed, even though the other tables are available.
    /// </summary>
    private static async Task SayWhenReadyAsync(StartedNodes nodes, CommandContext context, CancellationToken stop)
    {
        try
        {
            using PeriodicTimer timer = new(ReadyInterval, context.Clock);
            for (int interval = 0; nodes.NotReadyReasons is { Count: > 0 } reasons; interval++)
            {
                if (interval == UsualIntervals)
                    ErrorReport.Write(context.Error, "not ready: " + string.Join("; ", reasons),
                        "other tables are available; /readyz shows when all are ready");
                await timer.WaitForNextTickAsync(stop);
            }
            await context.PrintLineAsync(Ready);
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
/// <param name="Introduce">Called once the nodes have started. Returns the lines to print instead of the usual list of addresses.</param>
/// <param name="RunAsync">Runs alongside the nodes. It is cancelled before they are stopped.</param>
internal sealed record NodeSupervisor(
    Func<StartedNodes, IEnumerable<string>> Introduce, Func<StartedNodes, CancellationToken, Task> RunAsync);
