using System.Runtime.CompilerServices;
using System.Security.Cryptography.X509Certificates;

namespace Regatta.Security;

/// <summary>
/// Remembers the peer's key and CA for each TLS connection, to close the connection when either is no longer trusted. Connections are
/// held weakly, so closed ones need not be removed. Thread-safe, except for <see cref="CloseUntrusted"/>.
/// </summary>
internal sealed class TrustedConnections
{
    private readonly ConditionalWeakTable<object, TrackedTlsConnection> _connections = [];

    /// <summary>Tells whether a key is revoked, given its <see cref="CertificateNames.HashOf">hash</see>.</summary>
    public Func<string, bool> IsKeyRevoked { get; set; } = static _ => false;

    /// <param name="chain">The peer's certificate chain, as validated by the handshake.</param>
    /// <param name="expiryClock">If set, the connection is also closed when a certificate of the chain expires.</param>
    public void Add(object stream, X509Chain chain, Action close, TimeProvider? expiryClock) => _connections.AddOrUpdate(
        stream,
        new TrackedTlsConnection(
            chain.ChainElements[^1].Certificate.GetPublicKey(), CertificateNames.HashOf(chain.ChainElements[0].Certificate.PublicKey),
            expiryClock is null ? static () => false : CreateExpiryCheck(chain, expiryClock), close));

    /// <summary>
    /// Closes the connections that both this call and the previous one found untrusted. The delay lets requests in flight finish.
    /// </summary>
    /// <returns>Whether any connection was closed.</returns>
    public bool CloseUntrusted(Certificates current)
    {
        bool hasClosed = false;
        foreach ((object stream, TrackedTlsConnection connection) in _connections)
        {
            bool wasUntrusted = connection.IsUntrusted;
            connection.IsUntrusted = !current.Trusts(connection.RootCaPublicKey) || IsKeyRevoked(connection.KeyHash)
                || connection.HasExpired();
            if (!wasUntrusted || !connection.IsUntrusted)
                continue;
            _connections.Remove(stream);
            connection.Close();
            hasClosed = true;
        }

        return hasClosed;
    }

    // Counts elapsed time from the handshake on, so that a later jump of the time of day closes no connection.
    private static Func<bool> CreateExpiryCheck(X509Chain chain, TimeProvider time)
    {
        TimeSpan lifetime =
            chain.ChainElements.Min(static element => element.Certificate.NotAfter.ToUniversalTime()) - time.GetUtcNow().UtcDateTime;
        long openedAt = time.GetTimestamp();
        return () => time.GetElapsedTime(openedAt) > lifetime;
    }

    /// <param name="RootCaPublicKey">
    /// The root CA's public key. Comparing keys keeps connections open when a CA certificate is renewed with the same key.
    /// </param>
    private sealed record TrackedTlsConnection(byte[] RootCaPublicKey, string KeyHash, Func<bool> HasExpired, Action Close)
    {
        public bool IsUntrusted { get; set; }
    }
}
