using System.Runtime.CompilerServices;
using System.Security.Cryptography.X509Certificates;

namespace Regatta.Security;

/// <summary>
/// Remembers which CA has vouched for the other side of each TLS connection, so that the connection can be closed when that CA is no longer
/// trusted. A connection that has ended is forgotten by the garbage collector. Thread-safe, but for <see cref="CloseUntrusted"/>.
/// </summary>
internal sealed class TrustedConnections
{
    private readonly ConditionalWeakTable<object, Connection> _open = [];

    /// <param name="stream">The connection's TLS stream.</param>
    /// <param name="chain">As the handshake has validated it.</param>
    public void Add(object stream, X509Chain chain, Action close) =>
        _open.AddOrUpdate(stream, new Connection(chain.ChainElements[^1].Certificate.GetPublicKey(), close));

    /// <summary>
    /// Closes the connections that the previous call has found untrusted. Between the two calls, requests that are under way can end.
    /// </summary>
    /// <returns>Whether there were any.</returns>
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

    /// <summary>One connection.</summary>
    /// <param name="AuthorityKey">The public key of the root CA. A CA certificate that is renewed with the same key closes nothing.</param>
    private sealed record Connection(byte[] AuthorityKey, Action Close)
    {
        public bool IsUntrusted { get; set; }
    }
}
