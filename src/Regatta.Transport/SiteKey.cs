using System.Collections.Immutable;
using System.Security.Cryptography;

namespace Regatta.Transport;

/// <summary>
/// Identifies a step of the handshake. In each step, a node proves that it knows the site's shared secret by sending an HMAC. The HMAC
/// covers this value, so that it cannot be replayed in another step. The values must never change.
/// </summary>
internal enum ProofPurpose : byte
{
    /// <summary>The first handshake message, which proves that the dialling node knows the key.</summary>
    Dialler = 1,

    /// <summary>The second handshake message, which proves that the listening node knows the key.</summary>
    Listener = 2,

    /// <summary>The last handshake message, which proves that the first one was not a replay.</summary>
    Confirmation = 3,
}

/// <summary>The shared secret with which the nodes of a site authenticate each other. Immutable.</summary>
/// <remarks>
/// The key is derived from two random ids. One identifies the leader site's history, and the other identifies the data directory of the
/// node that created this site. The key is never sent. Instead, a node proves that it knows the key with an HMAC-SHA-256 of the handshake.
/// </remarks>
internal sealed class SiteKey
{
    public const int ProofBytes = HMACSHA256.HashSizeInBytes;

    private readonly byte[] _key;

    private SiteKey(byte[] key) => _key = key;

    /// <param name="founders">
    /// The data directory ids of the site's initial nodes. Only the first is used: that of the node that created the site.
    /// </param>
    /// <returns>The site's key, or null if the site has not been created yet.</returns>
    public static SiteKey? Derive(Guid historyId, ImmutableArray<Guid> founders)
    {
        if (historyId == Guid.Empty || founders.IsEmpty)
            return null;
        byte[] keyMaterial = [.. "regatta site key 1"u8, .. historyId.ToByteArray(), .. founders[0].ToByteArray()];
        return new SiteKey(SHA256.HashData(keyMaterial));
    }

    /// <param name="transcript">The handshake messages exchanged so far.</param>
    public byte[] ComputeProof(ProofPurpose purpose, ReadOnlySpan<byte> transcript) =>
        HMACSHA256.HashData(_key, (byte[])[(byte)purpose, .. transcript]);

    public bool VerifyProof(ReadOnlySpan<byte> proof, ProofPurpose purpose, ReadOnlySpan<byte> transcript) =>
        CryptographicOperations.FixedTimeEquals(proof, ComputeProof(purpose, transcript));
}
