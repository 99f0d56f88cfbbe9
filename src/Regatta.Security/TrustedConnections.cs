using System.Runtime.CompilerServices;
using System.Security.Cryptography.X509Certificates;

namespace Regatta.Security;

/// <summary>
/// Remembers the peer's CA for each TLS connection, so that the connection can be closed when that CA is no longer trusted. Connections are
/// held weakly, so closed ones need not be removed. Thread-safe, except for <see cref="CloseUntrusted"/>.
/// </summary>
internal sealed class TrustedConnections
{
    private readonly ConditionalWeakTable<object, Connection> _open = [];

    /// <summary>Registers a connection, so that it is closed if the peer's root CA stops being trusted.</summary>
    /// <param name="stream">The connection's TLS stream.</param>
    /// <param name="chain">The peer's certificate chain, as validated by the handshake.</param>
    public void Add(object stream, X509Chain chain, Action close) =>
        _open.AddOrUpdate(stream, new Connection(chain.ChainElements[^1].Certificate.GetPublicKey(), close));

    /// <summary>
    /// Closes the connections that both this call and the previous one found untrusted. The delay lets requests in flight finish.
    /// </summary>
    /// <returns>Whether any connection was closed.</returns>
    public bool CloseUntrusted(Certificates current)
    {
        bool hasClosed = false;
        foreach ((object stream, Connection connection) in _open)
        {
            bool wasUntrusted = connection.IsUntrusted;
            connection.IsUntrusted = !current.Trusts(connection.AuthorityKey);
            if (!wasUntrusted || !connection.IsUntrusted)
                continue;
            _open.Remove(stream);
            connection.Close();
            hasClosed = true;
        }

        return hasClosed;
    }

    /// <summary>An open TLS connection: the peer's root CA, and a callback that closes the connection.</summary>
    /// <param name="AuthorityKey">
    /// The root CA's public key. Comparing keys keeps connections open when a CA certificate is renewed with the same key.
    /// </param>
    private sealed record Connection(byte[] AuthorityKey, Action Close)
    {
        public bool IsUntrusted { get; set; }
    }
}
