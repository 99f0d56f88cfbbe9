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
    private const int EncodedSize = NonceBytes + 1 + SiteKey.ProofBytes;

    /// <param name="key">The site's shared secret, or null if this node has an empty disk and so does not know it.</param>
    public static byte[] Encode(ReadOnlySpan<byte> hello, SiteKey? key)
    {
        byte[] bytes = new byte[EncodedSize];
        RandomNumberGenerator.Fill(bytes.AsSpan(..NonceBytes));
        if (key is null)
            return bytes;
        bytes[NonceBytes] = 1;
        key.ComputeProof(ProofPurpose.Listener, [.. hello, .. bytes.AsSpan(..NonceBytes)]).CopyTo(bytes, NonceBytes + 1);
        return bytes;
    }

    /// <param name="key">The site's shared secret. If null (this node's disk is empty), the peer's HMAC is not checked.</param>
    /// <returns>
    /// Null if the message is valid. Otherwise, an error phrase for the log, such as "does not know the key of this site".
    /// </returns>
    public static string? Validate(ReadOnlySpan<byte> bytes, ReadOnlySpan<byte> hello, SiteKey? key)
    {
        if (bytes.Length != EncodedSize || bytes[NonceBytes] > 1)
            return "does not speak the protocol between nodes; check that this is its raft.address";
        // Accept a peer that sends no HMAC, because a node with an empty disk does not know the site's shared secret. The address that we
        // dialled already tells us who the peer is.
        if (key is null || bytes[NonceBytes] == 0
            || key.VerifyProof(bytes[(NonceBytes + 1)..], ProofPurpose.Listener, [.. hello, .. bytes[..NonceBytes]]))
            return null;
        return "does not know the key of this site: another program answers there, or the node's data directory belongs to another site";
    }
}
