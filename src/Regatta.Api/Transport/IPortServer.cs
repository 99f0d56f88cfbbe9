using Regatta.Server.Options;

namespace Regatta.Api.Transport;

/// <summary>The server of one listening port.</summary>
internal interface IPortServer : IAsyncDisposable
{
    /// <summary>The bound address, with the actual port number and with https if TLS is on. Valid after <see cref="StartAsync"/>.</summary>
    ListenAddress Address { get; }

    /// <exception cref="IOException">The address cannot be used.</exception>
    Task StartAsync(CancellationToken cancellationToken);

    /// <summary>Stops accepting connections and calls, and waits for running calls to finish. Cancelling the token aborts them.</summary>
    Task StopAsync(CancellationToken cancellationToken);
}
