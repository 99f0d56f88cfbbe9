using System.Collections.Immutable;
using System.Diagnostics;
using System.Globalization;
using System.Net;
using System.Net.Sockets;
using Regatta.Benchmarks.Load;

namespace Regatta.Benchmarks.Sites;

/// <summary>The node processes of one cluster on this machine. Disposing kills them and deletes their data. Not thread-safe.</summary>
internal abstract class NodeProcesses : IAsyncDisposable
{
    private static readonly HashSet<int> TakenPorts = [];

    private readonly List<Process> _nodes = [];

    protected NodeProcesses(string program, int nodes) => (Program, Endpoints) = (program, FreeEndpoints(nodes));

    public string Program { get; }

    public string Directory { get; } = System.IO.Directory.CreateTempSubdirectory("regatta-bench-").FullName;

    /// <summary>For clients, by node.</summary>
    public ImmutableArray<IPEndPoint> Endpoints { get; protected set; }

    public ImmutableArray<int> Pids => [.. _nodes.Select(static node => node.Id)];

    public ServerUsage Usage => ServerUsage.Of(Pids);

    /// <summary>How long to wait until a node serves a table.</summary>
    public TimeSpan StartTimeout { get; init; } = TimeSpan.FromMinutes(2);

    public IEnumerable<string> Log => System.IO.Directory.GetFiles(Directory, "*.log").SelectMany(File.ReadLines);

    public string LogTail => string.Join('\n', Log.TakeLast(30));

    /// <summary>Runs a program to its end.</summary>
    /// <returns>What it printed.</returns>
    /// <exception cref="IOException">It failed.</exception>
    public static async Task<string> RunAsync(params string[] command)
    {
        ProcessTextOutput result = await Process.RunAndCaptureTextAsync(command[0], command[1..]);
        if (result.ExitStatus.ExitCode != 0)
            throw new IOException($"{string.Join(' ', command)} ended with {result.ExitStatus.ExitCode}: {result.StandardError}");
        return result.StandardOutput;
    }

    /// <summary>The space that the nodes' files take. A file with several links counts once.</summary>
    public async Task<int> DiskMiBAsync() =>
        int.Parse(await RunAsync("sh", "-c", "du -sm \"$0\" 2>/dev/null | cut -f1", Directory), CultureInfo.InvariantCulture);

    /// <summary>Kills a node, and starts it again with an empty log.</summary>
    public Task RestartAsync(int node) => RestartAsync(node, "-KILL");

    /// <summary>Like <see cref="RestartAsync(int)"/>, but asks the node to stop.</summary>
    public Task RestartInOrderAsync(int node) => RestartAsync(node, "-TERM");

    public virtual async ValueTask DisposeAsync()
    {
        _nodes.ForEach(static node => node.Kill());
        foreach (Process node in _nodes)
        {
            await node.WaitForExitAsync();
            node.Dispose();
        }

        System.IO.Directory.Delete(Directory, recursive: true);
    }

    protected static ImmutableArray<IPEndPoint> FreeEndpoints(int count)
    {
        List<IPEndPoint> free = [];
        while (free.Count < count)
        {
            using TcpListener listener = new(IPAddress.Loopback, 0);
            listener.Start();
            if (listener.LocalEndpoint is IPEndPoint chosen && TakenPorts.Add(chosen.Port))
                free.Add(chosen);
        }

        return [.. free];
    }

    /// <summary>Starts the next node. What it prints goes to a file in <see cref="Directory"/>.</summary>
    protected void Start(IEnumerable<string> arguments, int niceness = 0, params IEnumerable<string> environment)
    {
        string script = $"exec nice -n {niceness} env \"$@\" >{_nodes.Count}.log 2>&1";
        _nodes.Add(Process.Start(
            new ProcessStartInfo("sh", ["-c", script, "sh", .. environment, Program, .. arguments]) { WorkingDirectory = Directory })!);
    }

    private async Task RestartAsync(int node, string signal)
    {
        using Process old = _nodes[node];
        await RunAsync("sh", "-c", $"kill {signal} {old.Id}");
        await old.WaitForExitAsync();
        _nodes[node] = Process.Start(old.StartInfo)!;
    }

    /// <summary>Repeats a call until a node answers it.</summary>
    /// <exception cref="IOException">A node has ended, or there was no answer in time.</exception>
    public async Task<T> RetryAsync<T, TFailure>(Func<Task<T>> call) where TFailure : Exception
    {
        for (long startedAt = Stopwatch.GetTimestamp(); ; await Task.Delay(TimeSpan.FromMilliseconds(100), TimeProvider.System))
        {
            try
            {
                return await call();
            }
            catch (TFailure e)
            {
                if (_nodes.Exists(static node => node.HasExited) || Stopwatch.GetElapsedTime(startedAt) > StartTimeout)
                    throw new IOException($"{Program} does not answer: {e.Message}\n{LogTail}", e);
            }
        }
    }
}
