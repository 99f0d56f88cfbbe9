using System.Buffers.Binary;
using Regatta.Core;
using Regatta.RaftLog.Engines;

namespace Regatta.Tables.Histories;

/// <summary>A position in a table's history that one node sends to another to detect divergence.</summary>
/// <param name="Term">
/// The sender's Raft term, in which the receiver must be the leader. If 0, any node can answer, and it compares only the hash.
/// </param>
/// <param name="Index">Raft index of the last entry applied.</param>
internal readonly record struct HistoryPoint(long Term, long Index, long Revision, ChainHash Chain)
{
    private const int FieldCount = 5;

    public static HistoryPoint Of(long term, in AppliedState applied) => new(term, applied.Index, applied.Revision, applied.Chain);

    public byte[] Encode()
    {
        Span<byte> chain = stackalloc byte[ChainHash.SizeInBytes];
        Chain.WriteTo(chain);
        return PeerMessageCodec.EncodeNumbers(Term, Index, Revision, BinaryPrimitives.ReadInt64LittleEndian(chain),
            BinaryPrimitives.ReadInt64LittleEndian(chain[sizeof(long)..]));
    }

    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public static HistoryPoint Decode(ReadOnlyMemory<byte> message)
    {
        long[] numbers = PeerMessageCodec.DecodeNumbers(message);
        if (numbers.Length != FieldCount || numbers[2] < 0)
            throw new InvalidDataException("A message between nodes is malformed: invalid history position.");
        Span<byte> chain = stackalloc byte[ChainHash.SizeInBytes];
        BinaryPrimitives.WriteInt64LittleEndian(chain, numbers[3]);
        BinaryPrimitives.WriteInt64LittleEndian(chain[sizeof(long)..], numbers[4]);
        return new HistoryPoint(numbers[0], numbers[1], numbers[2], ChainHash.ReadFrom(chain));
    }

    public static byte[] EncodeVerdict(HistoryVerdict verdict) => PeerMessageCodec.EncodeNumbers((long)verdict);

    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public static HistoryVerdict DecodeVerdict(ReadOnlyMemory<byte> message) => PeerMessageCodec.DecodeNumber(message) switch
    {
        (long)HistoryVerdict.Matches => HistoryVerdict.Matches,
        (long)HistoryVerdict.Different => HistoryVerdict.Different,
        _ => HistoryVerdict.Unknown,
    };
}

/// <summary>The numeric values are part of the wire format and must not change.</summary>
internal enum HistoryVerdict : byte
{
    /// <summary>
    /// The receiver cannot tell whether the two histories match. It is not the leader in the sender's term, has not applied the sender's
    /// index, or no longer has the sender's revision in its changelog.
    /// </summary>
    Unknown = 0,

    /// <summary>The sender's revision and hash are part of the receiver's history.</summary>
    Matches = 1,

    /// <summary>The sender's revision and hash are not part of the receiver's history, and never will be.</summary>
    Different = 2,
}
