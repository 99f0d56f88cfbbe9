using System.Buffers.Binary;
using System.Security.Cryptography;
using System.Text;
using Regatta.Core;

namespace Regatta.Transport;

/// <summary>The first handshake message between two nodes, in which the dialling node identifies itself and its site.</summary>
/// <remarks>
/// Layout: [magic u32][version u16][length u16][site name, a zero byte, engine name: UTF-8][own id i64][expected id i64][nonce 16][has
/// proof u8][proof 32]. Magic and version come first in all format versions.
/// </remarks>
/// <param name="ExpectedNodeId">The id of the node that the sender expects at the dialled address.</param>
/// <param name="Engine">The name of the sender's Raft implementation; both nodes must use the same one.</param>
/// <param name="HasProof">
/// The message carries an HMAC made with the site's shared secret (<c>SiteKey</c>). A node with an empty disk does not have that secret.
/// </param>
internal sealed record Hello(string SiteName, long NodeId, long ExpectedNodeId, string Engine, bool HasProof)
{
    public const uint Magic = 0x41544752; // "RGTA"
    public const int MaxSiteNameBytes = 512;
    private const int NonceBytes = 16;
    private const int ProofFieldBytes = 1 + SiteKey.ProofBytes;
    private const int FixedBytes = 4 + 2 + 2 + 8 + 8 + NonceBytes + ProofFieldBytes;

    public static byte[] Encode(string site, long nodeId, long expectedNodeId, SiteKey? key, string engine = "")
    {
        byte[] name = Encoding.UTF8.GetBytes($"{site}\0{engine}");
        byte[] bytes = new byte[FixedBytes + name.Length];
        BinaryPrimitives.WriteUInt32LittleEndian(bytes, Magic);
        BinaryPrimitives.WriteUInt16LittleEndian(bytes.AsSpan(4), WireVersion.Current);
        BinaryPrimitives.WriteUInt16LittleEndian(bytes.AsSpan(6), (ushort)name.Length);
        name.CopyTo(bytes, 8);
        Span<byte> rest = bytes.AsSpan(8 + name.Length);
        BinaryPrimitives.WriteInt64LittleEndian(rest, nodeId);
        BinaryPrimitives.WriteInt64LittleEndian(rest[8..], expectedNodeId);
        RandomNumberGenerator.Fill(rest.Slice(16, NonceBytes));
        if (key is null)
            return bytes;
        bytes[^ProofFieldBytes] = 1;
        key.ComputeProof(ProofPurpose.Dialler, bytes.AsSpan(..^ProofFieldBytes)).CopyTo(bytes, bytes.Length - SiteKey.ProofBytes);
        return bytes;
    }

    public static (Hello? Hello, string? Fault) Decode(ReadOnlySpan<byte> bytes)
    {
        if (bytes.Length < 6 || BinaryPrimitives.ReadUInt32LittleEndian(bytes) != Magic)
            return (null, "It does not speak the protocol between nodes.");
        if (WireVersion.DescribeMismatch("It", BinaryPrimitives.ReadUInt16LittleEndian(bytes[4..])) is { } mismatch)
            return (null, $"{mismatch}. Run the same build on all nodes.");
        if (bytes.Length < FixedBytes || bytes.Length != FixedBytes + BinaryPrimitives.ReadUInt16LittleEndian(bytes[6..])
            || bytes[^ProofFieldBytes] > 1)
            return (null, "Its first message is damaged.");
        ReadOnlySpan<byte> rest = bytes[^(FixedBytes - 8)..];
        string names = Encoding.UTF8.GetString(bytes[8..^rest.Length]);
        int end = names.LastIndexOf('\0');
        if (end < 0)
            return (null, "Its first message is damaged.");
        return (
            new Hello(
                names[..end],
                BinaryPrimitives.ReadInt64LittleEndian(rest),
                BinaryPrimitives.ReadInt64LittleEndian(rest[8..]),
                names[(end + 1)..],
                bytes[^ProofFieldBytes] == 1),
            null);
    }

    public static bool HasValidProof(ReadOnlySpan<byte> bytes, SiteKey key) =>
        bytes[^ProofFieldBytes] == 1 && key.VerifyProof(bytes[^SiteKey.ProofBytes..], ProofPurpose.Dialler, bytes[..^ProofFieldBytes]);
}
