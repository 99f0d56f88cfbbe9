using System.Net;
using System.Net.Sockets;
using System.Security.Authentication;

namespace Regatta.Security.Connections;

/// <summary>
/// Opens outgoing connections: tries the proxy and all addresses of a name, with a time limit for each phase. Failures are
/// <see cref="ConnectException"/>s. See docs/design/replication.md#opening-connections. Thread-safe.
/// </summary>
/// <param name="PhaseTimeout">The time limit of a phase that takes one round trip.</param>
internal sealed record Dialer(TimeSpan PhaseTimeout, TimeProvider Time)
{
    // The "Connection Attempt Delay" of RFC 8305.
    private static readonly TimeSpan NextAddressDelay = TimeSpan.FromMilliseconds(250);

    /// <summary>The proxy to try first. Set it only for connections that will use TLS.</summary>
    public HttpsProxy? Proxy { get; init; }

    /// <summary>Limits the targets. Null allows all.</summary>
    public OutboundHostFilter? Filter { get; init; }

    public HostNameResolver Resolver { get; init; } = HostNameResolver.Default;

    /// <summary>
    /// Whether a name lookup may take <see cref="HostNameResolver.SlowLookupTimeout"/>. Set it unless the caller retries, or has better
    /// things to try meanwhile.
    /// </summary>
    public bool WaitsForSlowLookup { get; init; }

    /// <summary>What earlier connections to the same server have shown. Null to always use the system's segment size.</summary>
    public MtuFallback? Mtu { get; init; }

    public Task<Socket> ConnectAsync(DnsEndPoint target, CancellationToken token) =>
        ConnectAsync(target, static (socket, _) => Task.FromResult(socket), token);

    /// <param name="handshake">
    /// Runs the later phases. If it fails or stalls, other addresses are tried, so it can run on several sockets at once. Its result owns
    /// the socket.
    /// </param>
    public Task<T> ConnectAsync<T>(DnsEndPoint target, Func<Socket, CancellationToken, Task<T>> handshake, CancellationToken token)
        where T : IDisposable
    {
        if (Proxy is not { } proxy || !proxy.AppliesTo(target) || Filter?.AllowsThroughProxy(target.Host) == false)
            return DirectAsync(token);
        return ConnectionRace.RunAsync<T>([ProxiedAsync, DirectAsync], FallbackDelayAsync, Summarize, token);

        Task<T> DirectAsync(CancellationToken attempt) => RaceAddressesAsync(target, handshake, attempt);

        Task<T> ProxiedAsync(CancellationToken attempt) => proxy.Address is { } address
            ? (this with { Filter = null }).RaceAddressesAsync(address, TunnelAsync, attempt)
            : Task.FromException<T>(new ConnectException(ConnectPhase.Proxy, "it must have the form http://[USER:PASSWORD@]HOST:PORT"));

        async Task<T> TunnelAsync(Socket socket, CancellationToken attempt)
        {
            await RunPhaseAsync(ConnectPhase.Proxy, limit => proxy.OpenTunnelAsync(socket, target, limit), attempt).ConfigureAwait(false);
            return await handshake(socket, attempt).ConfigureAwait(false);
        }

        static ConnectException Summarize(ConnectException[] failures) =>
            new(failures[1].Phase, $"through HTTPS_PROXY: {failures[0].Message}; directly: {failures[1].Message}", failures[1])
            {
                PendingLookup = failures[0].PendingLookup ?? failures[1].PendingLookup,
            };
    }

    /// <summary>Runs one phase within its time limit, and names it in any error.</summary>
    public async Task RunPhaseAsync(ConnectPhase phase, Func<CancellationToken, Task> run, CancellationToken token)
    {
        using CancellationTokenSource timeout = new(GetTimeLimit(phase), Time);
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(token, timeout.Token);
        try
        {
            await run(linked.Token).ConfigureAwait(false);
        }
        catch (Exception e)
            when (e is (IOException and not ConnectException) or SocketException or AuthenticationException or OperationCanceledException)
        {
            token.ThrowIfCancellationRequested();
            throw ConnectException.Create(phase, e);
        }
    }

    // Prefers the attempt that got furthest. "Network is unreachable" says little on a host without IPv6.
    private static ConnectException MostUsefulError(ConnectException[] failures) => failures.MaxBy(static failure =>
        (failure.Phase, failure.InnerException is not SocketException { SocketErrorCode: not SocketError.ConnectionRefused }))
        ?? ConnectException.Create(ConnectPhase.NameLookup, new SocketException((int)SocketError.NoData));

    // TLS takes up to two round trips, and carries certificates. An infinite timeout is negative.
    private TimeSpan GetTimeLimit(ConnectPhase phase) => phase switch
    {
        ConnectPhase.NameLookup when WaitsForSlowLookup => HostNameResolver.SlowLookupTimeout,
        ConnectPhase.Tls when PhaseTimeout > TimeSpan.Zero => 4 * PhaseTimeout,
        _ => PhaseTimeout,
    };

    private async Task<IPAddress[]> ResolveAsync(string host, CancellationToken token)
    {
        Task<IPAddress[]>? lookup = null;
        try
        {
            await RunPhaseAsync(ConnectPhase.NameLookup, WaitForLookupAsync, token).ConfigureAwait(false);
            return await lookup!.ConfigureAwait(false);
        }
        catch (ConnectException e) when (e.InnerException is OperationCanceledException)
        {
            throw new ConnectException(e.Phase, e.Message, e.InnerException) { PendingLookup = lookup };
        }

        Task WaitForLookupAsync(CancellationToken limit)
        {
            lookup = Resolver.ResolveAsync(host);
            return lookup.WaitAsync(limit);
        }
    }

    // The head start of the proxy, and of an address that has accepted the connection.
    private Task FallbackDelayAsync(CancellationToken token) => Task.Delay(PhaseTimeout / 3, Time, token);

    private async Task<T> RaceAddressesAsync<T>(
        DnsEndPoint target, Func<Socket, CancellationToken, Task<T>> handshake, CancellationToken token)
        where T : IDisposable
    {
        IPAddress[] addresses = await ResolveAsync(target.Host, token).ConfigureAwait(false);
        bool isAccepted = false;
        return await ConnectionRace.RunAsync<T>([.. addresses.Select(AttemptAt)], AttemptDelayAsync, MostUsefulError, token)
            .ConfigureAwait(false);

        async Task AttemptDelayAsync(CancellationToken race)
        {
            await Task.Delay(NextAddressDelay, Time, race).ConfigureAwait(false);
            // Handshakes cost the server more than TCP does, so wait longer before starting a second one.
            if (Interlocked.Exchange(ref isAccepted, false))
                await FallbackDelayAsync(race).ConfigureAwait(false);
        }

        Func<CancellationToken, Task<T>> AttemptAt(IPAddress address) => async attempt =>
        {
            Filter?.ThrowIfRefused(target.Host, address);
            Socket? socket = null;
            try
            {
                await RunPhaseAsync(ConnectPhase.Tcp, OpenAsync, attempt).ConfigureAwait(false);
                Volatile.Write(ref isAccepted, true);
                return await handshake(socket!, attempt).ConfigureAwait(false);
            }
            catch
            {
                socket?.Dispose();
                throw;
            }

            // Creating the socket belongs to the phase, because it fails if the system lacks the address family.
            async Task OpenAsync(CancellationToken limit)
            {
                socket = new Socket(address.AddressFamily, SocketType.Stream, ProtocolType.Tcp) { NoDelay = true };
                if (Mtu is null)
                    await socket.ConnectAsync(address, target.Port, limit).ConfigureAwait(false);
                else
                    await Mtu.ConnectAsync(socket, address, target.Port, limit).ConfigureAwait(false);
                // The first read of this property fails after a reset, and SocketsHttpHandler would not wrap that SocketException.
                _ = socket.RemoteEndPoint;
            }
        };
    }
}
