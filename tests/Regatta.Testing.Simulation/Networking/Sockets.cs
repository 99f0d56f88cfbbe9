using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Testing.Simulation.Scheduling;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>The channels and ports of one process. When it dies, the system closes them, and it can open no more.</summary>
internal sealed class Sockets(Network network, Machine machine)
{
    private readonly CancellationTokenSource _died = new();

    public Network Network => network;

    public Machine Machine => machine;

    public CancellationToken Died => _died.Token;

    /// <inheritdoc cref="Protocol.Channels.OpenChannel"/>
    public ChannelBase OpenChannel(Uri address, ChannelSettings settings, SocketReadCounter activity) =>
        new SimulatedChannel(this, address, settings, activity);

    public void CloseAll() => _died.Cancel();
}
