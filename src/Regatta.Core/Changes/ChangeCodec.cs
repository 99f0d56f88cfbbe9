using System.Buffers.Binary;
using System.Collections.Immutable;
using Regatta.Core.Codecs;

namespace Regatta.Core.Changes;

/// <summary>
/// Defines and decodes the storage format of the changelog (a table's recent changes, read by watches and follower sites).
/// </summary>
/// <remarks>
/// A revision is stored in numbered parts. Part 0 is
/// <code>
/// [format 2] [chain hash, 16 bytes] then one after the other, to the end:
///   put          1 [key] [value] [create revision] [version] and, of a version above 1, [mod revision of what it replaced]
///   delete       2 [key] [mod revision of what was deleted]
///   delete range 3 [range] [number of keys removed]
///   site epoch   4 as in Raft entries, alone in its revision
///   put          5 [lease] [its TTL in seconds], then as 1
///   break        6 [previous revision] [revision] [site epoch] [incarnation], alone in its revision
///   release      7 see <see cref="ReleaseEncoding"/>, first in its revision
/// </code>
/// If the revision's origin is known, the format is 4, and <c>[author and message] [time] [their length, u32 little-endian]</c> follow the
/// changes. The parts from 1 up are of two kinds:
/// <code>
/// [format 2] [position of the change], then [key] [mod revision] ...: keys that a range delete removed
/// [format 3], then [key] [value] [create revision] [mod revision] [version] ...: records that were replaced or deleted, see
///   <see cref="ITableStore.SavesBefore"/>
/// </code>
/// Lengths and numbers are varints; ranges as in Raft entries. The chain hash covers only the changes: the rest may differ between nodes.
/// Decoded keys and values are slices of the record. Throws <see cref="InvalidDataException"/> if the record is truncated, damaged
/// or of an unknown format.
/// </remarks>
public static class ChangeCodec
{
    internal const byte Format = 2;
    internal const byte SavedFormat = 3;
    internal const byte OriginFormat = 4;
    internal const int HeaderBytes = 1 + ChainHash.Bytes;

    internal const byte Put = 1;
    internal const byte Delete = 2;
    internal const byte DeleteRange = 3;
    internal const byte Epoch = 4;
    internal const byte LeasedPut = 5;
    internal const byte Break = 6;
    internal const byte Release = 7;

    /// <summary>Decodes a revision's main changelog record (part 0), which holds its changes.</summary>
    public static ChangeRecord Read(ReadOnlyMemory<byte> record)
    {
        ChainHash chain = ReadChain(record);
        var reader = new ByteReader(record[HeaderBytes..EndOfChanges(record.Span)], "Changelog record");
        var changes = ImmutableArray.CreateBuilder<Change>();
        while (reader.Remaining > 0)
            changes.Add(ReadChange(ref reader));
        return new ChangeRecord(chain, changes.DrainToImmutable());
    }

    /// <summary>
    /// If the record is a history break or a release, which both jump over revision numbers, returns the revision before the jump.
    /// Otherwise returns null.
    /// </summary>
    public static long? ReadPrevious(ReadOnlySpan<byte> record)
    {
        const int LongestVarint = 10;
        return record.Length > HeaderBytes && record[HeaderBytes..EndOfChanges(record)] is [Break or Release, .. var fields]
            ? new ByteReader(fields[..Math.Min(fields.Length, LongestVarint)].ToArray(), "Changelog record").Natural()
            : null;
    }

    /// <summary>Whether a changelog record is among the parts that the reader asked for.</summary>
    public static bool IsWanted(int part, ReadOnlySpan<byte> record, ChangeParts parts) =>
        part == 0 || parts == ChangeParts.All || (parts == ChangeParts.RemovedKeys && record is [Format, ..]);

    /// <summary>Decodes the saved copies of overwritten or deleted records. Empty if the changelog part is of another kind.</summary>
    public static ImmutableArray<KeyRecord> ReadSaved(ReadOnlyMemory<byte> part)
    {
        if (part.Span is not [SavedFormat, ..])
            return [];
        var reader = new ByteReader(part[1..], "Changelog part");
        var records = ImmutableArray.CreateBuilder<KeyRecord>();
        while (reader.Remaining > 0)
        {
            ReadOnlyMemory<byte> key = reader.Bytes();
            ReadOnlyMemory<byte> value = reader.Bytes();
            records.Add(new KeyRecord(key, RecordHeaderEncoding.Read(ref reader), value));
        }

        return records.DrainToImmutable();
    }

    /// <summary>Decodes the author and time from a revision's main changelog record. Null if they were not recorded.</summary>
    public static CommandOrigin? ReadOrigin(ReadOnlyMemory<byte> record)
    {
        if (record.Span is not [OriginFormat, ..])
            return null;
        var reader = new ByteReader(record[EndOfChanges(record.Span)..^sizeof(uint)], "Changelog record");
        return CommandEncoding.ReadOrigin(ref reader);
    }

    /// <summary>Decodes a changelog part that lists keys removed by a range delete.</summary>
    public static RemovedKeys ReadRemovedKeys(ReadOnlyMemory<byte> part)
    {
        ByteReader reader = Open(part, "Changelog part");
        ulong position = reader.Varint();
        if (position > int.MaxValue)
            throw reader.Corrupt("the position of the change is out of range");
        var keys = ImmutableArray.CreateBuilder<RemovedKey>();
        while (reader.Remaining > 0)
            keys.Add(new RemovedKey(reader.Bytes(), reader.Natural()));
        return new RemovedKeys((int)position, keys.DrainToImmutable());
    }

    /// <summary>Decodes only the history hash of a revision's main changelog record, which is cheaper than <see cref="Read"/>.</summary>
    public static ChainHash ReadChain(ReadOnlyMemory<byte> record) =>
        ChainHash.ReadFrom(Open(record, "Changelog record").Fixed(ChainHash.Bytes));

    /// <summary>
    /// Whether the record's stored hash equals the hash computed from <paramref name="previous"/>, <paramref name="revision"/> and the
    /// record's changes.
    /// </summary>
    public static bool Continues(ChainHash previous, long revision, ReadOnlyMemory<byte> record) =>
        ReadChain(record) == ChainHash.Next(previous, revision, record.Span[HeaderBytes..EndOfChanges(record.Span)]);

    private static int EndOfChanges(ReadOnlySpan<byte> record)
    {
        if (record is not [OriginFormat, ..])
            return record.Length;
        long end = record.Length - sizeof(uint);
        end -= end < HeaderBytes ? 0 : BinaryPrimitives.ReadUInt32LittleEndian(record[^sizeof(uint)..]);
        return end >= HeaderBytes ? (int)end : throw new InvalidDataException("Changelog record is damaged: its origin is too long.");
    }

    private static ByteReader Open(ReadOnlyMemory<byte> source, string what)
    {
        var reader = new ByteReader(source, what);
        byte format = reader.Byte();
        return format is Format or OriginFormat ? reader : throw reader.Corrupt($"format {format} is unknown");
    }

    private static Change ReadChange(ref ByteReader reader)
    {
        byte kind = reader.Byte();
        return kind switch
        {
            Put => ReadPut(ref reader),
            LeasedPut => ReadLeasedPut(ref reader),
            Delete => new Change.Delete(reader.Bytes(), reader.Natural()),
            DeleteRange => new Change.DeleteRange(KeyRangeEncoding.Read(ref reader), reader.Natural()),
            Epoch => new Change.Epoch(CommandEncoding.ReadEpoch(ref reader), CommandEncoding.ReadIncarnation(ref reader)),
            Break => new Change.Break(
                reader.Natural(), reader.Natural(), CommandEncoding.ReadEpoch(ref reader), CommandEncoding.ReadIncarnation(ref reader)),
            Release => new Change.Release(ReleaseEncoding.Read(ref reader)),
            _ => throw reader.Corrupt($"unknown kind of change {kind}"),
        };
    }

    private static Change.Put ReadLeasedPut(ref ByteReader reader)
    {
        (long lease, long ttl) = (reader.Signed(), reader.Natural());
        return ReadPut(ref reader) with { Lease = lease, LeaseTtl = ttl };
    }

    private static Change.Put ReadPut(ref ByteReader reader)
    {
        ReadOnlyMemory<byte> key = reader.Bytes();
        ReadOnlyMemory<byte> value = reader.Bytes();
        long created = reader.Natural();
        long version = reader.Natural();
        return new Change.Put(key, value, created, version, version > 1 ? reader.Natural() : 0);
    }
}
