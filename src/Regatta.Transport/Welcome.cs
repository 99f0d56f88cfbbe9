using System.Security.Cryptography;

namespace Regatta.Transport;

/// <summary>
/// The second handshake message, with which the listening node accepts a <c>Hello</c> and proves that it knows the site's shared secret. It
/// reveals nothing about the site: without the secret, the proof (an HMAC) looks like random bytes.
/// </summary>
/// <remarks>Layout: [nonce 16][has proof u8][proof 32].</remarks>
internal static class Welcome
{
    private const int NonceBytes = 16;
    private const int Bytes = NonceBytes + 1 + SiteKey.ProofBytes;

    /// <param name="hello">The message to answer.</param>
    /// <param name="key">Null: this node's disk is empty.</param>
    public static byte[] Encode(ReadOnlySpan<byte> hello, SiteKey? key)
    {
        byte[] bytes = new byte[Bytes];
        RandomNumberGenerator.Fill(bytes.AsSpan(..NonceBytes));
        if (key is null)
            return bytes;
        bytes[NonceBytes] = 1;
        key.Prove(ProofPurpose.Listener, [.. hello, .. bytes.AsSpan(..NonceBytes)]).CopyTo(bytes, NonceBytes + 1);
        return bytes;
    }

    /// <summary>The error in the answer, as a predicate for the node that sent it; null: none.</summary>
    /// <param name="key">Null: this node's disk is empty, and every proof is accepted.</param>
    public static string? Fault(ReadOnlySpan<byte> bytes, ReadOnlySpan<byte> hello, SiteKey? key)
    {
        if (bytes.Length != Bytes || bytes[NonceBytes] > 1)
            return "does not speak the protocol between nodes; check that this is its raft.address";
        // A node without a proof has an empty disk. It is identified by its address: this node has dialled it.
        return key is null || bytes[NonceBytes] == 0
            || key.IsProof(bytes[(NonceBytes + 1)..], ProofPurpose.Listener, [.. hello, .. bytes[..NonceBytes]])
            ? null
            : "does not know the key of this site: another program answers there, or the node's data directory belongs to another site";
    }
}
