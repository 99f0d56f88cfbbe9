
namespace Regatta.Transport;

/// <summary>
/// Runs each incoming or outgoing connection between nodes: sets up TLS, performs the handshake, then serves traffic until the connection
/// closes. Errors caused by the peer are logged, never thrown.
/// </summary>
internal sealed class PeerSessions(
    PeerNetworkOptions options, IReadOnlyDictionary<long, PeerLink> links, IPeerHandler handler, IncomingCallCount served,
    ConnectionLog journal, TimeProvider time)
{
    private readonly UnprovenMembers _unproven = new(options, links);
    private readonly PendingHandshakes _pending = new(options.MaxPendingHandshakes);

    /// <summary>Performs the handshake on a socket, then serves the connection until it closes.</summary>
    /// <param name="dialled">The id of the node that was dialled, or null for an incoming connection.</param>
    /// <param name="host">The host name that the peer's certificate must match, or null for an incoming connection.</param>
    /// <returns>Whether the handshake succeeded.</returns>
    public async Task<bool> RunAsync(PeerSocket socket, long? dialled, string? host, CancellationToken stopping)
    {
        string address = socket.RemoteEndPoint?.ToString() ?? "an unknown address";
        PeerTls? tls = null;
        try
        {
            HandshakeOutcome outcome = await ShakeHandsAsync(socket, dialled, host, secured => tls = secured, stopping)
                .ConfigureAwait(false);
            return await ServeAsync(socket, dialled, address, outcome, tls, stopping).ConfigureAwait(false);
        }
        finally
        {
            if (tls is not null)
                await tls.DisposeAsync().ConfigureAwait(false);
        }
    }

    private async Task<bool> ServeAsync(
        PeerSocket socket, long? dialled, string address, HandshakeOutcome outcome, PeerTls? tls, CancellationToken stopping)
    {
        PeerLink? link = outcome.NodeId is { } id ? links.GetValueOrDefault(id) : null;
        if (outcome.Reason is not null || link is null)
        {
            // A member that is already connected does not dial again. If an incoming connection claims to be from such a member, log the
            // failure as coming from an unknown client.
            long? member = link is null || (dialled is null && link.IsConnected) ? null : link.NodeId;
            if (!stopping.IsCancellationRequested)
                journal.NoConnection(member, dialled is not null, address, outcome.Reason ?? "is unknown");
            return false;
        }

        using PeerConnection connection = new(socket, link.NodeId, options, handler, served, journal, time);
        TransportMetrics.PeerConnections.Add(1);
        journal.Up(link.NodeId, address);
        try
        {
            link.Attach(connection);
            string reason = await connection.RunAsync(tls?.Untrusted, stopping).ConfigureAwait(false);
            if (!stopping.IsCancellationRequested)
                journal.Down(link.NodeId, reason);
        }
        finally
        {
            connection.Close("the connection failed");
            link.Detach(connection);
        }

        return true;
    }

    private async Task<HandshakeOutcome> ShakeHandsAsync(
        PeerSocket socket, long? dialled, string? host, Action<PeerTls> secured, CancellationToken stopping)
    {
        using CancellationTokenSource late = new(options.HandshakeTimeout, time);
        using CancellationTokenSource crowded = new();
        using CancellationTokenSource any = CancellationTokenSource.CreateLinkedTokenSource(late.Token, crowded.Token, stopping);
        LinkedListNode<CancellationTokenSource>? pending = dialled is null ? _pending.Enter(crowded) : null;
        PeerTls? tls = null;
        try
        {
            if (options.Certificates is { } store)
            {
                tls = await PeerTls.StartAsync(socket, store.Current.WithinSite, options.SiteName, host, any.Token).ConfigureAwait(false);
                secured(tls);
            }

            Handshake handshake = new(options, links, socket);
            return dialled is { } expected
                ? await handshake.DialAsync(expected, any.Token).ConfigureAwait(false)
                : await handshake.ListenAsync(socket.RemoteEndPoint, tls?.Remote, _unproven, any.Token).ConfigureAwait(false);
        }
        catch (Exception e)
        {
            string phase = options.Certificates is not null && tls is null ? " during the TLS handshake" : "";
            // Check the tokens rather than the exception type, because an aborted connection also throws a cancellation exception.
            string reason = late.IsCancellationRequested ? $"did not answer within {options.HandshakeTimeout.TotalSeconds:0.#} s{phase}"
                : crowded.IsCancellationRequested ? $"sent no handshake while {options.MaxPendingHandshakes} newer connections arrived"
                : "broke the connection off before it was accepted: " + e.Message;
            return new HandshakeOutcome(dialled, reason);
        }
        finally
        {
            if (pending is not null)
                _pending.Leave(pending);
        }
    }
}
