using System.Collections.Immutable;
using System.Security.Cryptography;

namespace Regatta.Transport;

/// <summary>
/// The handshake step that a proof (an HMAC with the site's shared secret) is for, so that it cannot be replayed in another step. The
/// numeric values are input to the HMAC and must never change.
/// </summary>
internal enum ProofPurpose : byte
{
    /// <summary>The first handshake message, which proves that the dialling node knows the key.</summary>
    Dialler = 1,

    /// <summary>The second handshake message, which proves that the listening node knows the key.</summary>
    Listener = 2,

    /// <summary>The last handshake message, which proves that the first one was not a replay.</summary>
    Presence = 3,
}

/// <summary>
/// The shared secret with which the nodes of a site authenticate each other. Derived from two random ids: that of the leader site (history
/// id) and that of the founding node's data directory (store id). Nodes prove with keyed hashes (HMAC-SHA-256) over the handshake that they
/// know it; the key itself is never sent. Immutable.
/// </summary>
internal sealed class SiteKey
{
    public const int ProofBytes = HMACSHA256.HashSizeInBytes;

    private readonly byte[] _key;

    private SiteKey(byte[] key) => _key = key;

    /// <param name="founders">The store ids of the founders; the first one created the site.</param>
    /// <returns>Null before the site was created.</returns>
    public static SiteKey? Of(Guid history, ImmutableArray<Guid> founders)
    {
        if (history == Guid.Empty || founders.IsEmpty)
            return null;
        byte[] known = [.. "regatta site key 1"u8, .. history.ToByteArray(), .. founders[0].ToByteArray()];
        return new SiteKey(SHA256.HashData(known));
    }

    /// <param name="transcript">The handshake messages exchanged so far.</param>
    public byte[] Prove(ProofPurpose what, ReadOnlySpan<byte> transcript) => HMACSHA256.HashData(_key, (byte[])[(byte)what, .. transcript]);

    public bool IsProof(ReadOnlySpan<byte> proof, ProofPurpose what, ReadOnlySpan<byte> transcript) =>
        CryptographicOperations.FixedTimeEquals(proof, Prove(what, transcript));
}
