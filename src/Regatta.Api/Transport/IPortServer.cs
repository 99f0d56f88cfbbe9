using Regatta.Server.Options;

namespace Regatta.Api.Transport;

internal interface IPortServer : IAsyncDisposable
{
    /// <summary>
    /// The address that the server listens on, including the actual port number. The scheme is https if TLS is enabled. Valid only after
    /// <see cref="StartAsync"/>.
    /// </summary>
    ListenAddress Address { get; }

    /// <exception cref="IOException">The server cannot listen on the address.</exception>
    Task StartAsync(CancellationToken cancellationToken);

    /// <summary>Stops accepting connections and calls, and waits for running calls to finish. Cancelling the token aborts them.</summary>
    Task StopAsync(CancellationToken cancellationToken);
}
