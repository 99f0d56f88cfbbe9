using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core;

namespace Regatta.Tables.Snapshots;

/// <remarks>
/// Layout: <c>[format u8 = 1][min index i64][min revision i64][staged u128]</c>, then <c>[max bytes i64]</c> for a compacted snapshot.
/// </remarks>
/// <param name="MinRevision">
/// The minimum revision of the snapshot. Other sites use this instead of the index, because Raft indexes differ between sites.
/// </param>
/// <param name="StagedHash">
/// 0 to request the table's current state. Otherwise, the hash of a snapshot that the node has received from another site but not installed
/// yet, or <see cref="CompactedSentinelHash"/> or <see cref="ContentSentinelHash"/>.
/// </param>
internal readonly record struct SnapshotOpenRequest(long MinIndex, long MinRevision = 0, UInt128 StagedHash = default)
{
    private const byte Format = 1;
    private const int MinRevisionOffset = 1 + sizeof(long);
    private const int StagedHashOffset = MinRevisionOffset + sizeof(long);

    /// <summary>Selects the table's current state without its history and deleted keys.</summary>
    public static UInt128 CompactedSentinelHash => UInt128.MaxValue - 1;

    /// <summary>
    /// Selects the same, marked so that the history can be fetched later. The node refuses unless that saves much. Builds before storage
    /// version 13 reject the request as malformed.
    /// </summary>
    public static UInt128 ContentSentinelHash => UInt128.MaxValue - 2;

    public bool IsCompacted => StagedHash == CompactedSentinelHash || IsContent;

    public bool IsContent => StagedHash == ContentSentinelHash;

    /// <summary>The largest compacted snapshot that the caller can store.</summary>
    public long MaxBytes { get; init; }

    public bool IsMetBy(AppliedState state) => state.Index >= MinIndex && state.Revision >= MinRevision;

    public bool IsMetBy(SnapshotManifest manifest) =>
        IsMetBy(manifest.Applied) && (StagedHash == 0 || IsCompacted || StagedHash == StagedSnapshotHash.ComputeHash(manifest));

    public byte[] Encode()
    {
        byte[] message = new byte[StagedHashOffset + 16 + (IsCompacted ? sizeof(long) : 0)];
        message[0] = Format;
        BinaryPrimitives.WriteInt64LittleEndian(message.AsSpan(1), MinIndex);
        BinaryPrimitives.WriteInt64LittleEndian(message.AsSpan(MinRevisionOffset), MinRevision);
        BinaryPrimitives.WriteUInt128LittleEndian(message.AsSpan(StagedHashOffset), StagedHash);
        if (IsCompacted)
            BinaryPrimitives.WriteInt64LittleEndian(message.AsSpan(StagedHashOffset + 16), MaxBytes);
        return message;
    }

    /// <exception cref="InvalidDataException">The message is malformed.</exception>
    public static SnapshotOpenRequest Decode(ReadOnlySpan<byte> message)
    {
        SnapshotMessageReader reader = new(message, "A request to open a snapshot", Format);
        SnapshotOpenRequest request =
            new(reader.ReadNonNegative("the least index"), reader.ReadNonNegative("the least revision"), reader.ReadUInt128());
        if (request.IsCompacted)
            request = request with { MaxBytes = reader.ReadNonNegative("the largest size") };
        reader.ExpectEnd();
        return request;
    }
}

/// <summary>The numeric values are part of the wire format and must not change.</summary>
internal enum SnapshotOpenStatus : byte
{
    Ready = 1,

    /// <summary>The node has reached its limit on open snapshots. Try again later.</summary>
    Busy = 2,

    /// <summary>The node has not applied the requested index, or has no compacted snapshot that is small enough. Try again later.</summary>
    Behind = 3,
}

/// <summary>The fetching node stores the reply unchanged and verifies every file against it.</summary>
/// <remarks>
/// Layout: <c>[format u8 = 2][XXH3 over the rest u64][status u8]</c>, then the manifest if the status is
/// <see cref="SnapshotOpenStatus.Ready"/>.
/// </remarks>
/// <param name="Manifest">Null unless the snapshot is ready.</param>
internal readonly record struct SnapshotOpenReply(SnapshotOpenStatus Status, SnapshotManifest? Manifest)
{
    private const byte Format = 2;
    private const int HashOffset = 1;
    private const int BodyOffset = HashOffset + sizeof(ulong);

    public byte[] Encode()
    {
        using MemoryStream stream = new();
        using BinaryWriter writer = new(stream);
        writer.Write(Format);
        writer.Write(0UL);
        writer.Write((byte)Status);
        Manifest?.WriteTo(writer);
        byte[] message = stream.ToArray();
        BinaryPrimitives.WriteUInt64LittleEndian(message.AsSpan(HashOffset), XxHash3.HashToUInt64(message.AsSpan(BodyOffset)));
        return message;
    }

    /// <exception cref="InvalidDataException">The message is malformed or damaged.</exception>
    public static SnapshotOpenReply Decode(ReadOnlySpan<byte> message)
    {
        SnapshotMessageReader reader = new(message, "The reply to a request for a snapshot", Format);
        if (reader.ReadUInt64() != XxHash3.HashToUInt64(message[BodyOffset..]))
            throw reader.Malformed("its checksum does not match");
        SnapshotOpenStatus status = (SnapshotOpenStatus)reader.ReadByte();
        if (status is not (SnapshotOpenStatus.Ready or SnapshotOpenStatus.Busy or SnapshotOpenStatus.Behind))
            throw reader.Malformed($"status {(byte)status} is not known to this version");
        SnapshotManifest? manifest = status == SnapshotOpenStatus.Ready ? SnapshotManifest.ReadFrom(ref reader) : null;
        reader.ExpectEnd();
        return new SnapshotOpenReply(status, manifest);
    }
}
