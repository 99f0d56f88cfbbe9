using System.Runtime.CompilerServices;
using System.Security.Cryptography.X509Certificates;

namespace Regatta.Security;

/// <summary>
/// Remembers the peer's key and the CAs of each TLS connection, to close the connection when one of them is no longer trusted. Connections
/// are held weakly, so closed ones need not be removed. Thread-safe, except for <see cref="CloseUntrusted"/>.
/// </summary>
internal sealed class TrustedConnections
{
    private readonly ConditionalWeakTable<object, TrackedTlsConnection> _connections = [];

    /// <summary>Tells whether a key is revoked, given its <see cref="CertificateNames.HashOf">hash</see>.</summary>
    public Func<string, bool> IsKeyRevoked { get; set; } = static _ => false;

    /// <param name="peerChain">The peer's certificate chain, as validated by the handshake. Null if the peer has no certificate.</param>
    /// <param name="localCaKey">If set, the connection is also closed when the CA with this public key is no longer trusted.</param>
    /// <param name="expiryClock">If set, the connection is also closed when a certificate of the peer's chain expires.</param>
    public void Add(object stream, X509Chain? peerChain, byte[]? localCaKey, Action close, TimeProvider? expiryClock)
    {
        List<byte[]> caKeys = localCaKey is null ? [] : [localCaKey];
        if (peerChain is null)
        {
            _connections.AddOrUpdate(stream, new TrackedTlsConnection(caKeys, KeyHash: null, static () => false, close));
            return;
        }

        caKeys.Add(peerChain.ChainElements[^1].Certificate.GetPublicKey());
        string keyHash = CertificateNames.HashOf(peerChain.ChainElements[0].Certificate.PublicKey);
        Func<bool> hasExpired = expiryClock is null ? static () => false : CreateExpiryCheck(peerChain, expiryClock);
        _connections.AddOrUpdate(stream, new TrackedTlsConnection(caKeys, keyHash, hasExpired, close));
    }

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
            bool hasLostCa = !connection.RootCaPublicKeys.TrueForAll(current.Trusts);
            bool isRevoked = connection.KeyHash is not null && IsKeyRevoked(connection.KeyHash);
            connection.IsUntrusted = hasLostCa || isRevoked || connection.HasExpired();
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

    /// <param name="RootCaPublicKeys">
    /// The root CAs' public keys. Comparing keys keeps connections open when a CA certificate is renewed with the same key.
    /// </param>
    /// <param name="KeyHash">The hash of the peer's key, or null if the peer has no certificate.</param>
    private sealed record TrackedTlsConnection(List<byte[]> RootCaPublicKeys, string? KeyHash, Func<bool> HasExpired, Action Close)
    {
        public bool IsUntrusted { get; set; }
    }
}
