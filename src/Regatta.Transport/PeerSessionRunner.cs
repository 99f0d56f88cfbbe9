
namespace Regatta.Transport;

/// <summary>
/// Runs each incoming or outgoing connection between nodes: sets up TLS, performs the handshake, then serves traffic until the connection
/// closes. Errors caused by the peer are logged, never thrown.
/// </summary>
internal sealed class PeerSessionRunner(
    PeerNetworkOptions options, IReadOnlyDictionary<long, PeerLink> links, IPeerHandler handler, ActiveCallTracker incomingCalls,
    ConnectionLog log, TimeProvider time)
{
    private readonly KeylessPeerCheck _keylessCheck = new(options, links);
    private readonly PendingHandshakes _handshakes = new(options.MaxPendingHandshakes);

    /// <param name="dialledId">The id of the node that was dialled, or null for an incoming connection.</param>
    /// <param name="host">The host name that the peer's certificate must match, or null for an incoming connection.</param>
    /// <returns>Whether the handshake succeeded.</returns>
    public async Task<bool> RunAsync(PeerSocket socket, long? dialledId, string? host, CancellationToken stopping)
    {
        string address = socket.RemoteEndPoint?.ToString() ?? "an unknown address";
        PeerTls? tls = null;
        try
        {
            HandshakeOutcome outcome = await HandshakeAsync(socket, dialledId, host, session => tls = session, stopping)
                .ConfigureAwait(false);
            return await ServeAsync(socket, dialledId, address, outcome, tls, stopping).ConfigureAwait(false);
        }
        finally
        {
            if (tls is not null)
                await tls.DisposeAsync().ConfigureAwait(false);
        }
    }

    private async Task<bool> ServeAsync(
        PeerSocket socket, long? dialledId, string address, HandshakeOutcome outcome, PeerTls? tls, CancellationToken stopping)
    {
        PeerLink? link = outcome.NodeId is { } id ? links.GetValueOrDefault(id) : null;
        if (outcome.FailureReason is not null || link is null)
        {
            // A member that is already connected does not dial again. If an incoming connection claims to be from such a member, log the
            // failure as coming from an unknown client.
            long? member = link is null || (dialledId is null && link.IsConnected) ? null : link.NodeId;
            if (!stopping.IsCancellationRequested)
                log.RecordFailure(member, dialledId is not null, address, outcome.FailureReason ?? "is unknown");
            return false;
        }

        using PeerConnection connection = new(socket, link.NodeId, options, handler, incomingCalls, log, time);
        TransportMetrics.PeerConnections.Add(1);
        log.RecordConnected(link.NodeId, address);
        try
        {
            link.Attach(connection);
            string reason = await connection.RunAsync(tls?.TrustLost, stopping).ConfigureAwait(false);
            if (!stopping.IsCancellationRequested)
                log.RecordDisconnected(link.NodeId, reason);
        }
        finally
        {
            connection.Close("the connection failed");
            link.Detach(connection);
        }

        return true;
    }

    private async Task<HandshakeOutcome> HandshakeAsync(
        PeerSocket socket, long? dialledId, string? host, Action<PeerTls> onTlsStarted, CancellationToken stopping)
    {
        using CancellationTokenSource timeout = new(options.HandshakeTimeout, time);
        using CancellationTokenSource eviction = new();
        using CancellationTokenSource linked = CancellationTokenSource.CreateLinkedTokenSource(timeout.Token, eviction.Token, stopping);
        LinkedListNode<CancellationTokenSource>? pending = dialledId is null ? _handshakes.Enter(eviction) : null;
        PeerTls? tls = null;
        try
        {
            if (options.Certificates is { } store)
            {
                tls =
                    await PeerTls.StartAsync(socket, store.Current.WithinSite, options.SiteName, host, linked.Token).ConfigureAwait(false);
                onTlsStarted(tls);
            }

            Handshake handshake = new(options, links, socket);
            if (dialledId is { } expectedId)
                return await handshake.DialAsync(expectedId, linked.Token).ConfigureAwait(false);
            return await handshake.AcceptAsync(socket.RemoteEndPoint, tls?.RemoteCertificate, _keylessCheck, linked.Token)
                .ConfigureAwait(false);
        }
        catch (Exception e)
        {
            string phase = options.Certificates is not null && tls is null ? " during the TLS handshake" : "";
            // Check the tokens rather than the exception type, because an aborted connection also throws a cancellation exception.
            if (timeout.IsCancellationRequested)
                return new HandshakeOutcome(dialledId, $"did not answer within {options.HandshakeTimeout.TotalSeconds:0.#} s{phase}");
            if (eviction.IsCancellationRequested)
                return new HandshakeOutcome(dialledId, $"sent no handshake while {options.MaxPendingHandshakes} newer connections arrived");
            return new HandshakeOutcome(dialledId, "broke the connection off before it was accepted: " + e.Message);
        }
        finally
        {
            if (pending is not null)
                _handshakes.Leave(pending);
        }
    }
}
