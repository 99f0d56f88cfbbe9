using System.Text;
using Grpc.Core;
using Grpc.Core.Interceptors;
using Regatta.Cli;
using Regatta.Cli.Running;
using Regatta.Client;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Security;
using Regatta.Testing.Simulation.Networking;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation;

/// <summary>How a command has ended, and what it has printed.</summary>
public sealed record CommandOutcome(int Code, string Output, string Errors);

/// <summary>A process that calls nodes by the real command, the real client library, or plain gRPC. Disposing it is its crash.</summary>
public sealed class ClientProcess : IDisposable
{
    private readonly Sockets _sockets;

    internal ClientProcess(Network network, Machine machine) => _sockets = new Sockets(network, machine);

    public string Name => _sockets.Machine.Name;

    public CancellationToken Ended => _sockets.Died;

    public RegattaClient Connect(ClientOptions options) =>
        new(options with { Clock = _sockets.Machine, OpenChannel = _sockets.OpenChannel });

    /// <param name="interceptor">Sees all calls, also those of the client's caches.</param>
    public RegattaClient Connect(ClientOptions options, Interceptor interceptor) => new(options with
    {
        Clock = _sockets.Machine,
        OpenChannel = (address, settings, activity) => new SimulatedChannel(_sockets, address, settings, activity, interceptor),
    });

    public CallInvoker Dial(Node node, int port) => Dial($"http://{node.Machine.Address}:{port}", CertificateStore.OfSystem);

    /// <summary>Connects to any port, as a node of another site would.</summary>
    public CallInvoker Dial(string url, CertificateStore certificates) => Open(url, certificates).Current.Invoker;

    public ChannelSet Open(string url, CertificateStore certificates)
    {
        ChannelSettings settings = new()
        {
            ConnectTimeout = TimeSpan.FromSeconds(3),
            PingDelay = TimeSpan.FromSeconds(5),
            PingTimeout = TimeSpan.FromSeconds(5),
            MaxReceiveBytes = null,
            Clock = _sockets.Machine,
            Certificates = certificates,
            FormatVersion = WireVersion.Current,
            OpenChannel = _sockets.OpenChannel,
        };
        return new ChannelSet([new Uri(url)], settings);
    }

    /// <summary>Runs <c>regatta</c> without a terminal. Commands that start nodes or other programs are not simulated.</summary>
    public async Task<CommandOutcome> RunAsync(string[] arguments, IReadOnlyDictionary<string, string> environment)
    {
        using MemoryStream output = new();
        using StringWriter errors = new();
        int code = await RunAsync(arguments, environment, output, errors, Ended);
        return new CommandOutcome(code, Encoding.UTF8.GetString(output.ToArray()), errors.ToString());
    }

    /// <returns>The exit code.</returns>
    public Task<int> RunAsync(
        string[] arguments, IReadOnlyDictionary<string, string> environment, Stream output, TextWriter errors, CancellationToken token)
    {
        CommandContext context = new()
        {
            Input = Stream.Null,
            InputIsTerminal = false,
            Output = output,
            OutputIsTerminal = false,
            StandardError = errors,
            IsStderrTerminal = false,
            Environment = new Dictionary<string, string>(environment) { ["XDG_CONFIG_HOME"] = ProcessFiles.Root },
            Clock = _sockets.Machine,
            OpenChannel = _sockets.OpenChannel,
        };
        return CommandLine.RunAsync(arguments, context, token);
    }

    public void Dispose() => _sockets.CloseAll();
}
