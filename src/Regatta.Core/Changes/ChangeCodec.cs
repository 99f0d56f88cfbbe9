using System.Buffers.Binary;
using System.Collections.Immutable;
using Regatta.Core.Codecs;

namespace Regatta.Core.Changes;

/// <summary>Defines and decodes the storage format of the changelog.</summary>
/// <remarks>
/// Each revision is stored as one or more numbered records, called parts. Part 0 starts with the format byte 2 and the 16-byte chain hash.
/// The revision's changes follow, each starting with a type byte:
/// <code>
/// 1 put           [key] [value] [create revision] [version] [previous mod revision, omitted for version 1]
/// 2 delete        [key] [mod revision of the deleted key]
/// 3 delete range  [range] [number of keys removed]
/// 4 new epoch     encoded as in Raft entries; always the revision's only change
/// 5 leased put    [lease] [TTL in seconds], then the fields of a put
/// 6 history break [previous revision] [revision] [epoch] [incarnation]; always the revision's only change
/// 7 release       see <see cref="ReleaseEncoding"/>; always the revision's first change
/// </code>
/// If the revision's author and time are known, the format byte is 4 instead, and part 0 ends with <c>[author and message] [time] [length
/// of these fields, u32 little-endian]</c>. Each further part has one of two layouts:
/// <code>
/// Keys that a range delete removed:
///   [format 2] [index of the range delete among the changes], then for each key: [key] [mod revision]
/// Copies of overwritten or deleted values (see <see cref="ITableStore.SaveValuesBeforeRevision"/>):
///   [format 3], then for each key: [key] [value] [create revision] [mod revision] [version]
/// </code>
/// Lengths and numbers are varints. Ranges are encoded as in Raft entries. The chain hash covers only the changes; everything else may
/// differ between nodes. Decoded keys and values are slices of the input. The methods throw <see cref="InvalidDataException"/> if a record
/// is truncated, damaged or of an unknown format.
/// </remarks>
public static class ChangeCodec
{
    internal const byte Format = 2;
    internal const byte PreviousValuesFormat = 3;
    internal const byte OriginFormat = 4;
    internal const int HeaderBytes = 1 + ChainHash.SizeInBytes;

    internal const byte PutTag = 1;
    internal const byte DeleteTag = 2;
    internal const byte DeleteRangeTag = 3;
    internal const byte EpochTag = 4;
    internal const byte LeasedPutTag = 5;
    internal const byte HistoryBreakTag = 6;
    internal const byte StagedReleaseTag = 7;

    /// <summary>Decodes a revision's main changelog record (part 0), which holds its changes.</summary>
    public static ChangeRecord Read(ReadOnlyMemory<byte> record)
    {
        ChainHash chain = ReadChainHash(record);
        var reader = new ByteReader(record[HeaderBytes..EndOfChanges(record.Span)], "Changelog record");
        // Most revisions have one change, and then the builder's array needs no copy.
        var changes = ImmutableArray.CreateBuilder<Change>(initialCapacity: 1);
        while (reader.Remaining > 0)
            changes.Add(ReadChange(ref reader));
        return new ChangeRecord(chain, changes.DrainToImmutable());
    }

    /// <summary>
    /// Returns the preceding revision if the record is a history break or a release, and null otherwise. These two kinds of record store it
    /// because they skip revision numbers.
    /// </summary>
    public static long? ReadPreviousRevision(ReadOnlySpan<byte> record) =>
        record.Length > HeaderBytes ? ReadPreviousRevisionOfChanges(record[HeaderBytes..EndOfChanges(record)]) : null;

    /// <summary>Returns null unless the record is a history break. Does not decode any other record.</summary>
    public static Change.Break? ReadBreak(in StoredChange record)
    {
        if (record.Part > 0 || ReadPreviousRevision(record.Record.Span) is null || record.Record.Span[HeaderBytes] != HistoryBreakTag)
            return null;
        return (Change.Break)Read(record.Record).Changes[0];
    }

    /// <summary>Part 0, which holds the revision's changes, always matches.</summary>
    public static bool MatchesFilter(int part, ReadOnlySpan<byte> record, ChangeParts parts) =>
        part == 0 || parts is ChangeParts.All or ChangeParts.AllWithoutLargeValues
        || (parts == ChangeParts.WithRemovedKeys && record is [Format, ..]);

    /// <summary>Returns an empty array for any other kind of changelog record.</summary>
    public static ImmutableArray<KeyRecord> ReadPreviousValues(ReadOnlyMemory<byte> part)
    {
        if (part.Span is not [PreviousValuesFormat, ..])
            return [];
        var reader = new ByteReader(part[1..], "Changelog part");
        var records = ImmutableArray.CreateBuilder<KeyRecord>();
        while (reader.Remaining > 0)
            records.Add(ReadPreviousValue(ref reader));

        return records.DrainToImmutable();
    }

    /// <summary>Adds the versions in a whole record: the puts of part 0, or the copies of replaced values in another part.</summary>
    public static void ReadVersions(in StoredChange record, ImmutableArray<KeyRecord>.Builder versions)
    {
        if (record.Part > 0)
        {
            versions.AddRange(ReadPreviousValues(record.Record));
            return;
        }

        foreach (Change change in Read(record.Record).Changes)
        {
            if (change is Change.Put put)
                versions.Add(new KeyRecord(put.Key, put.HeaderAt(record.Revision), put.Value));
        }
    }

    /// <summary>Decodes the author and time from a revision's main changelog record. Null if they were not recorded.</summary>
    public static CommandOrigin? ReadOrigin(ReadOnlyMemory<byte> record)
    {
        if (record.Span is not [OriginFormat, ..])
            return null;
        var reader = new ByteReader(record[EndOfChanges(record.Span)..^sizeof(uint)], "Changelog record");
        return CommandEncoding.ReadOrigin(ref reader);
    }

    public static RemovedKeys ReadRemovedKeys(ReadOnlyMemory<byte> part)
    {
        ByteReader reader = OpenReader(part, "Changelog part");
        ulong position = reader.ReadVarint();
        if (position > int.MaxValue)
            throw reader.CorruptionError("the position of the change is out of range");
        var keys = ImmutableArray.CreateBuilder<RemovedKey>();
        while (reader.Remaining > 0)
            keys.Add(new RemovedKey(reader.ReadBytes(), reader.ReadNonNegative()));
        return new RemovedKeys((int)position, keys.DrainToImmutable());
    }

    /// <summary>Decodes only the history hash of a revision's main changelog record, which is cheaper than <see cref="Read"/>.</summary>
    public static ChainHash ReadChainHash(ReadOnlyMemory<byte> record) =>
        ChainHash.ReadFrom(OpenReader(record, "Changelog record").ReadFixed(ChainHash.SizeInBytes));

    public static bool ContinuesChain(ChainHash previous, long revision, ReadOnlyMemory<byte> record) =>
        ReadChainHash(record) == ChainHash.Next(previous, revision, record.Span[HeaderBytes..EndOfChanges(record.Span)]);

    internal static long? ReadPreviousRevisionOfChanges(ReadOnlySpan<byte> changes)
    {
        const int MaxVarintBytes = 10;
        if (changes is [HistoryBreakTag or StagedReleaseTag, .. var fields])
            return new ByteReader(fields[..Math.Min(fields.Length, MaxVarintBytes)].ToArray(), "Changelog record").ReadNonNegative();
        return null;
    }

    /// <summary>Decodes the put of part 0, or the copy of a replaced value in another part, with which the bytes start.</summary>
    internal static KeyRecord ReadVersion(ReadOnlyMemory<byte> bytes, long revision, int part)
    {
        var reader = new ByteReader(bytes, "Changelog piece");
        if (part > 0)
            return ReadPreviousValue(ref reader);
        if (ReadChange(ref reader) is Change.Put put)
            return new KeyRecord(put.Key, put.HeaderAt(revision), put.Value);
        throw reader.CorruptionError("a put is expected");
    }

    private static KeyRecord ReadPreviousValue(ref ByteReader reader)
    {
        ReadOnlyMemory<byte> key = reader.ReadBytes();
        ReadOnlyMemory<byte> value = reader.ReadBytes();
        return new KeyRecord(key, RecordHeaderEncoding.Read(ref reader), value);
    }

    private static int EndOfChanges(ReadOnlySpan<byte> record)
    {
        if (record is not [OriginFormat, ..])
            return record.Length;
        long end = record.Length - sizeof(uint);
        end -= end < HeaderBytes ? 0 : BinaryPrimitives.ReadUInt32LittleEndian(record[^sizeof(uint)..]);
        if (end >= HeaderBytes)
            return (int)end;
        throw new InvalidDataException("Changelog record is damaged: its origin is too long.");
    }

    private static ByteReader OpenReader(ReadOnlyMemory<byte> source, string description)
    {
        var reader = new ByteReader(source, description);
        byte format = reader.ReadByte();
        if (format is Format or OriginFormat)
            return reader;
        throw reader.CorruptionError($"format {format} is unknown");
    }

    private static Change ReadChange(ref ByteReader reader)
    {
        byte kind = reader.ReadByte();
        return kind switch
        {
            PutTag => ReadPut(ref reader),
            LeasedPutTag => ReadLeasedPut(ref reader),
            DeleteTag => new Change.Delete(reader.ReadBytes(), reader.ReadNonNegative()),
            DeleteRangeTag => new Change.DeleteRange(KeyRangeEncoding.Read(ref reader), reader.ReadNonNegative()),
            EpochTag => new Change.Epoch(CommandEncoding.ReadEpoch(ref reader), CommandEncoding.ReadIncarnation(ref reader)),
            HistoryBreakTag => new Change.Break(
                reader.ReadNonNegative(), reader.ReadNonNegative(), CommandEncoding.ReadEpoch(ref reader),
                CommandEncoding.ReadIncarnation(ref reader)),
            StagedReleaseTag => new Change.Release(ReleaseEncoding.Read(ref reader)),
            _ => throw reader.CorruptionError($"unknown kind of change {kind}"),
        };
    }

    private static Change.Put ReadLeasedPut(ref ByteReader reader)
    {
        (long lease, long ttl) = (reader.ReadSigned(), reader.ReadNonNegative());
        return ReadPut(ref reader) with { Lease = lease, LeaseTtl = ttl };
    }

    private static Change.Put ReadPut(ref ByteReader reader)
    {
        ReadOnlyMemory<byte> key = reader.ReadBytes();
        ReadOnlyMemory<byte> value = reader.ReadBytes();
        long createRevision = reader.ReadNonNegative();
        long version = reader.ReadNonNegative();
        return new Change.Put(key, value, createRevision, version, version > 1 ? reader.ReadNonNegative() : 0);
    }
}
