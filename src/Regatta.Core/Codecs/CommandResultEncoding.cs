using System.Collections.Immutable;
using System.Runtime.InteropServices;

namespace Regatta.Core.Codecs;

/// <summary>
/// Encodes and decodes a command's result, which the Raft leader returns to the node that forwarded the command. Stateless and thread-safe.
/// </summary>
/// <remarks>
/// A result starts with <c>[format version 1] [type tag] [revision]</c>. The remaining fields depend on the tag, whose values are borrowed
/// from <see cref="CommandEncoding"/>. Integers are varints, and records are in key order.
/// <code>
/// Result            Tag  Remaining fields
/// put                 1  [previous]
/// delete range        2  [deleted count] [n] n x record
/// txn                 3  [flags: 1 succeeded] [n] n x response
/// no-op               4
/// replicated          5  [flags: 1 applied]
/// not leader site     8
/// txn refused        10  [reason]
/// accepted           11
///
/// Response in a txn Tag  Fields
/// put                 1  [previous]
/// delete range        2  [deleted count] [n] n x record
/// read                3  [flags: 1 more] [count] [n] n x record
/// nested txn          6  [flags: 1 succeeded] [n] n x response
///
/// previous = [flags: 1 present] [record, if present]
/// record   = [key] [create revision] [mod revision] [version, see RecordHeaderEncoding] [value]
/// </code>
/// </remarks>
public static class CommandResultEncoding
{
    internal const byte Format = 1;

    private const byte TrueFlag = 1;

    /// <summary>
    /// The size in bytes of the smallest encoded record, which has an empty key, an empty value and three one-byte numbers.
    /// </summary>
    private const int MinRecordBytes = 5;

    /// <summary>Bytes in the smallest encoded response, which is a put without a previous record.</summary>
    private const int MinResponseBytes = 2;

    /// <summary>Small, because most results consist of only a type tag and a revision.</summary>
    private const int InitialCapacity = 64;

    /// <exception cref="ArgumentException">The result's type cannot be sent between nodes.</exception>
    /// <exception cref="OverflowException">A revision, version or count in the result is negative.</exception>
    public static ReadOnlyMemory<byte> Encode(CommandResult result)
    {
        var writer = new ByteWriter(InitialCapacity);
        writer.WriteByte(Format);
        writer.WriteByte((byte)KindOf(result));
        WriteNonNegative(writer, result.Revision);
        switch (result)
        {
            case PutResult put:
                WritePrevious(writer, put.Previous);
                break;
            case DeleteRangeResult delete:
                WriteDeleted(writer, delete.Deleted, delete.Previous);
                break;
            case TxnResult txn:
                writer.WriteByte(txn.Succeeded ? TrueFlag : (byte)0);
                WriteResponses(writer, txn.Responses);
                break;
            case ReplicatedResult replicated:
                writer.WriteByte(replicated.IsApplied ? TrueFlag : (byte)0);
                break;
            case TxnRefusedResult refused:
                writer.WriteByte((byte)refused.Reason);
                break;
        }

        return writer.Written.ToArray();
    }

    /// <summary>The result's keys and values point into the input buffer, which must not change while they are in use.</summary>
    /// <exception cref="InvalidDataException">
    /// The bytes are truncated, damaged, of an unknown format, or contain more than one result.
    /// </exception>
    public static CommandResult Decode(ReadOnlyMemory<byte> bytes)
    {
        var reader = new ByteReader(bytes, "Command result");
        byte format = reader.ReadByte();
        if (format != Format)
            throw reader.CorruptionError($"format {format} is unknown");
        CommandKind kind = CommandEncoding.ReadKind(ref reader);
        long revision = reader.ReadNonNegative();
        CommandResult result = kind switch
        {
            CommandKind.Put => new PutResult(revision, ReadPrevious(ref reader)),
            CommandKind.DeleteRange => new DeleteRangeResult(revision, reader.ReadNonNegative(), ReadRecords(ref reader)),
            CommandKind.Txn => new TxnResult(revision, ReadFlag(ref reader), ReadResponses(ref reader)),
            CommandKind.Replicated => new ReplicatedResult(revision, ReadFlag(ref reader)),
            CommandKind.Epoch => new NotLeaderSiteResult(revision),
            CommandKind.Compact => new AcceptedResult(revision),
            CommandKind.EtcdTxn => new TxnRefusedResult(revision, (TxnRefusal)reader.ReadByte()),
            _ => new DummyResult(revision),
        };
        if (reader.Remaining != 0)
            throw reader.CorruptionError($"{reader.Remaining} bytes are left after the result");
        return result;
    }

    private static CommandKind KindOf(CommandResult result) => result switch
    {
        PutResult => CommandKind.Put,
        DeleteRangeResult => CommandKind.DeleteRange,
        TxnResult => CommandKind.Txn,
        DummyResult => CommandKind.Dummy,
        ReplicatedResult => CommandKind.Replicated,
        NotLeaderSiteResult => CommandKind.Epoch,
        TxnRefusedResult => CommandKind.EtcdTxn,
        AcceptedResult => CommandKind.Compact,
        _ => throw new ArgumentException($"{result.GetType().Name} cannot be encoded for another node.", nameof(result)),
    };

    private static void WriteResponses(ByteWriter writer, ImmutableArray<TxnOpResult> responses)
    {
        writer.WriteVarint((uint)responses.Length);
        foreach (TxnOpResult response in responses)
            WriteResponse(writer, response);
    }

    private static void WriteResponse(ByteWriter writer, TxnOpResult response)
    {
        switch (response)
        {
            case TxnOpResult.Put put:
                writer.WriteByte((byte)OperationKind.Put);
                WritePrevious(writer, put.Previous);
                break;
            case TxnOpResult.DeleteRange delete:
                writer.WriteByte((byte)OperationKind.DeleteRange);
                WriteDeleted(writer, delete.Deleted, delete.Previous);
                break;
            case TxnOpResult.Range range:
                writer.WriteByte((byte)OperationKind.Range);
                writer.WriteByte(range.More ? TrueFlag : (byte)0);
                WriteNonNegative(writer, range.Count);
                WriteRecords(writer, range.Records);
                break;
            case TxnOpResult.Txn inner:
                writer.WriteByte((byte)OperationKind.Txn);
                writer.WriteByte(inner.Succeeded ? TrueFlag : (byte)0);
                WriteResponses(writer, inner.Responses);
                break;
        }
    }

    private static ImmutableArray<TxnOpResult> ReadResponses(ref ByteReader reader)
    {
        var responses = new TxnOpResult[reader.ReadCount(MinResponseBytes)];
        for (int i = 0; i < responses.Length; i++)
            responses[i] = ReadResponse(ref reader);
        return ImmutableCollectionsMarshal.AsImmutableArray(responses);
    }

    private static TxnOpResult ReadResponse(ref ByteReader reader)
    {
        byte kind = reader.ReadByte();
        switch ((OperationKind)kind)
        {
            case OperationKind.Put:
                return new TxnOpResult.Put(ReadPrevious(ref reader));
            case OperationKind.DeleteRange:
                return new TxnOpResult.DeleteRange(reader.ReadNonNegative(), ReadRecords(ref reader));
            case OperationKind.Range:
                bool more = ReadFlag(ref reader);
                long count = reader.ReadNonNegative();
                return new TxnOpResult.Range(ReadRecords(ref reader), more, count);
            case OperationKind.Txn:
                return new TxnOpResult.Txn(ReadFlag(ref reader), ReadResponses(ref reader));
            default:
                throw reader.CorruptionError($"unknown kind of response {kind}");
        }
    }

    private static void WriteDeleted(ByteWriter writer, long deleted, ImmutableArray<KeyRecord> previous)
    {
        WriteNonNegative(writer, deleted);
        WriteRecords(writer, previous);
    }

    private static void WritePrevious(ByteWriter writer, KeyRecord? previous)
    {
        writer.WriteByte(previous is null ? (byte)0 : TrueFlag);
        if (previous is not null)
            WriteRecord(writer, previous);
    }

    private static KeyRecord? ReadPrevious(ref ByteReader reader) => ReadFlag(ref reader) ? ReadRecord(ref reader) : null;

    private static void WriteRecords(ByteWriter writer, ImmutableArray<KeyRecord> records)
    {
        writer.WriteVarint((uint)records.Length);
        foreach (KeyRecord record in records)
            WriteRecord(writer, record);
    }

    private static ImmutableArray<KeyRecord> ReadRecords(ref ByteReader reader)
    {
        var records = new KeyRecord[reader.ReadCount(MinRecordBytes)];
        for (int i = 0; i < records.Length; i++)
            records[i] = ReadRecord(ref reader);
        return ImmutableCollectionsMarshal.AsImmutableArray(records);
    }

    private static void WriteRecord(ByteWriter writer, KeyRecord record)
    {
        writer.WriteBytes(record.Key.Span);
        WriteNonNegative(writer, record.Header.CreateRevision);
        WriteNonNegative(writer, record.Header.ModRevision);
        RecordHeaderEncoding.WriteVersionAndLease(writer, record.Header);
        writer.WriteBytes(record.Value.Span);
    }

    private static KeyRecord ReadRecord(ref ByteReader reader)
    {
        ReadOnlyMemory<byte> key = reader.ReadBytes();
        RecordHeader header = RecordHeaderEncoding.Read(ref reader);
        return new KeyRecord(key, header, reader.ReadBytes());
    }

    private static bool ReadFlag(ref ByteReader reader) => reader.ReadFlags(TrueFlag) != 0;

    private static void WriteNonNegative(ByteWriter writer, long value) => writer.WriteVarint(checked((ulong)value));
}
