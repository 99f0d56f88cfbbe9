using System.Buffers.Binary;
using System.Collections.Immutable;
using System.Runtime.InteropServices;
using System.Text;

namespace Regatta.Core.Codecs;

/// <summary>The type tag (first byte) of a command in a Raft entry. The numbers are stored on disk.</summary>
internal enum CommandKind : byte
{
    Put = 1,
    DeleteRange = 2,
    Txn = 3,
    Dummy = 4,
    Replicated = 5,
    Install = 6,

    /// <summary>A prefix that holds the author and time of the command that follows it.</summary>
    Origin = 7,

    Epoch = 8,

    /// <summary>A transaction that follows etcd's semantics rather than those of Regatta's own API.</summary>
    EtcdTxn = 10,

    Compact = 11,
    GrantLease = 12,
    RevokeLease = 13,

    /// <summary>Like <see cref="Origin"/>, but also holds the client's trace context.</summary>
    TracedOrigin = 14,

    Break = 16,
    Release = 17,
    Retire = 18,

    /// <summary>Like <see cref="GrantLease"/>, but the lease ends with its last key.</summary>
    GrantKeyLease = 19,

    CheckpointLeases = 20,

    /// <summary>Like <see cref="Install"/>, but the snapshot leaves out history. Only a snapshot of storage version 13 can.</summary>
    InstallContent = 21,
}

/// <summary>The type tag (first byte) of an encoded transaction operation. The numbers are stored on disk.</summary>
internal enum OperationKind : byte
{
    Put = 1,
    DeleteRange = 2,
    Range = 3,

    /// <summary>An etcd put that attaches a lease, or keeps the key's current value or lease.</summary>
    ConditionalPut = 4,
    EtcdRange = 5,
    Txn = 6,
}

/// <summary>Encodes and decodes the commands in a Raft entry.</summary>
/// <remarks>
/// Each row below gives a name, a type tag and the fields that follow the tag. Integers are varints, zigzag-encoded if signed.
/// <code>
/// Commands:
/// put            1 [flags: 1 return previous] [key] [value]
/// delete range   2 [flags: 1 return previous, 2 return count] [range]
/// txn            3 [n] n x compare  [n] n x success operation  [n] n x failure operation
/// no-op          4
/// replicated     5 [incarnation] [revision before the batch] [n] n x command (except replicated and install)
/// install        6 [epoch] [incarnation] [revision] [history hash, 16 bytes] [hash of the files, 16 bytes LE]
///                  (must be the only command in its entry)
/// new epoch      8 [epoch] [incarnation]
/// etcd txn      10 same fields as txn, but allows all operations
/// compact       11 [revision]
/// grant lease   12 [id] [TTL in seconds]
/// revoke lease  13 [id] [term] [Raft index of the grant, or 0]
/// history break 16 [revision of the previous break] [revision] [epoch] [incarnation]
/// release       17 [see <see cref="ReleaseEncoding"/>] [n] n x operation
/// retire        18
/// key's lease   19 same fields as grant lease
/// checkpoint    20 [term] [scope] [clock in ms] [n] n x ([lease id] [Raft index of the grant] [deadline in ms, or 0])
/// content       21 same fields as install, then [last revision of the omitted history]
///
/// Optional prefix of a command:
/// origin         7 [UTF-8 author, optionally followed by NUL and a message] [time]
/// traced origin 14 same fields as origin, then [trace id, 16 bytes] [span id, 8 bytes]
///
/// Operations (put 1, delete range 2 and nested txn 6 have the same fields as the commands):
/// read           3 [flags: 1 keys only, 2 count only] [limit] [range]
/// etcd put       4 [flags: 1 return previous, 2 keep lease, 4 keep value] [key] [value] [lease] [lease TTL]
/// etcd read      5 [flags: 1 keys only, 2 count only] [sort order] [sort target] [limit] [revision]
///                  [min and max mod revision] [min and max create revision] [range]
///
/// Compound fields:
/// compare        [range] [operator] [target] [value] [number]
/// range          0 [key] | 1 [start] | 2 [start] [end]
/// epoch          [number] [leader site, 16 bytes] [site that started the epoch, 16 bytes]
/// incarnation    [history id, 16 bytes] [number]
/// </code>
/// </remarks>
internal static class CommandEncoding
{
    private const byte WantPreviousFlag = 1;
    private const byte WantCountFlag = 2;
    private const byte KeysOnlyFlag = 1;
    private const byte CountOnlyFlag = 2;

    private const byte IgnoreLeaseFlag = 2;
    private const byte IgnoreValueFlag = 4;

    private const int GuidBytes = 16;
    private const int FilesHashBytes = 16;

    /// <summary>Bytes in the smallest encoded compare: an empty key, operator, target, an empty value and a one-byte number.</summary>
    private const int MinCompareBytes = 6;

    /// <summary>The size in bytes of the smallest encoded operation, which is a put with an empty key and value.</summary>
    private const int MinOperationBytes = 4;

    public static void Write(ByteWriter writer, TableCommand command)
    {
        if (command.Origin is { } origin)
        {
            writer.WriteByte((byte)(origin.Trace is null ? CommandKind.Origin : CommandKind.TracedOrigin));
            Write(writer, origin);
            if (origin.Trace is { } trace)
                TraceEncoding.Write(trace, writer.Reserve(TraceEncoding.Length));
        }

        switch (command)
        {
            case PutCommand put:
                writer.WriteByte((byte)CommandKind.Put);
                WritePut(writer, put.Key, put.Value, put.WantPrevious);
                break;
            case DeleteRangeCommand delete:
                writer.WriteByte((byte)CommandKind.DeleteRange);
                WriteDeleteRange(writer, delete.Range, delete.WantPrevious, delete.WantCount);
                break;
            case TxnCommand txn:
                writer.WriteByte((byte)(txn.IsEtcd ? CommandKind.EtcdTxn : CommandKind.Txn));
                WriteTxn(writer, txn);
                break;
            case DummyCommand:
                writer.WriteByte((byte)CommandKind.Dummy);
                break;
            case ReplicatedBatch batch:
                writer.WriteByte((byte)CommandKind.Replicated);
                WriteBatch(writer, batch);
                break;
            case EpochCommand epoch:
                writer.WriteByte((byte)CommandKind.Epoch);
                Write(writer, epoch);
                break;
            case BreakCommand historyBreak:
                writer.WriteByte((byte)CommandKind.Break);
                writer.WriteVarint(checked((ulong)historyBreak.PreviousBreakRevision));
                Write(writer, historyBreak);
                break;
            case ReleaseCommand release:
                writer.WriteByte((byte)CommandKind.Release);
                ReleaseEncoding.Write(writer, release);
                WriteOperations(writer, release.Operations);
                break;
            case CompactCommand compact:
                writer.WriteByte((byte)CommandKind.Compact);
                writer.WriteSigned(compact.Revision);
                break;
            case MarkRetiringCommand:
                writer.WriteByte((byte)CommandKind.Retire);
                break;
            case GrantLeaseCommand grant:
                writer.WriteByte((byte)(grant.EndsWithLastKey ? CommandKind.GrantKeyLease : CommandKind.GrantLease));
                writer.WriteSigned(grant.Id);
                writer.WriteVarint(checked((ulong)grant.Ttl));
                break;
            case CheckpointLeasesCommand checkpoint:
                writer.WriteByte((byte)CommandKind.CheckpointLeases);
                LeaseCheckpointEncoding.Write(writer, checkpoint);
                break;
            case RevokeLeaseCommand revoke:
                writer.WriteByte((byte)CommandKind.RevokeLease);
                writer.WriteSigned(revoke.Id);
                writer.WriteVarint(checked((ulong)revoke.RequiredTerm));
                writer.WriteVarint(checked((ulong)revoke.GrantIndex));
                break;
            case InstallCommand install:
                writer.WriteByte((byte)(install.HistoryOmittedThrough > 0 ? CommandKind.InstallContent : CommandKind.Install));
                WriteEpoch(writer, install.Epoch);
                WriteIncarnation(writer, install.Incarnation);
                writer.WriteVarint(checked((ulong)install.Revision));
                install.Chain.WriteTo(writer.Reserve(ChainHash.SizeInBytes));
                BinaryPrimitives.WriteUInt128LittleEndian(writer.Reserve(FilesHashBytes), install.FilesHash);
                if (install.HistoryOmittedThrough > 0)
                    writer.WriteVarint((ulong)install.HistoryOmittedThrough);
                break;
            default:
                throw new ArgumentException($"{command.GetType().Name} cannot be encoded as a log entry.", nameof(command));
        }
    }

    public static CommandKind ReadKind(ref ByteReader reader) => ValidateKind(reader.ReadByte(), reader);

    public static CommandKind ReadKind(ref ByteReader reader, out CommandOrigin? origin)
    {
        byte kind = reader.ReadByte();
        if (kind is not ((byte)CommandKind.Origin or (byte)CommandKind.TracedOrigin))
        {
            origin = null;
            return ValidateKind(kind, reader);
        }

        origin = ReadOrigin(ref reader);
        if (kind == (byte)CommandKind.TracedOrigin)
            origin = origin with { Trace = TraceEncoding.Read(reader.ReadFixed(TraceEncoding.Length)) };
        return ReadKind(ref reader);
    }

    public static TableCommand ReadBody(ref ByteReader reader, CommandKind kind, CommandOrigin? origin)
    {
        TableCommand command = ReadBody(ref reader, kind);
        return origin is null ? command : command with { Origin = origin };
    }

    /// <summary>Raft entries and the changelog share this encoding.</summary>
    public static void Write(ByteWriter writer, CommandOrigin origin)
    {
        writer.WriteBytes(Encoding.UTF8.GetBytes(JoinAuthorAndMessage(origin)));
        writer.WriteVarint(checked((ulong)origin.UnixTimeMs));
    }

    public static CommandOrigin ReadOrigin(ref ByteReader reader)
    {
        string text = Encoding.UTF8.GetString(reader.ReadBytes().Span);
        int end = text.IndexOf('\0', StringComparison.Ordinal);
        return end < 0 ? new(text, reader.ReadNonNegative()) : new(text[..end], reader.ReadNonNegative()) { Message = text[(end + 1)..] };
    }

    public static long SizeOf(CommandOrigin origin)
    {
        int textBytes = Encoding.UTF8.GetByteCount(JoinAuthorAndMessage(origin));
        return EncodedSize.Varint((uint)textBytes) + textBytes + EncodedSize.Varint(checked((ulong)origin.UnixTimeMs))
            + (origin.Trace is null ? 0 : TraceEncoding.Length);
    }

    /// <summary>Writes no type tag. Raft entries and the changelog share this encoding.</summary>
    public static void Write(ByteWriter writer, EpochCommand command)
    {
        WriteEpoch(writer, command.Epoch);
        WriteIncarnation(writer, command.Incarnation);
    }

    /// <summary>Raft entries and the changelog share this encoding.</summary>
    public static void Write(ByteWriter writer, BreakCommand command)
    {
        writer.WriteVarint(checked((ulong)command.TargetRevision));
        WriteEpoch(writer, command.Epoch);
        WriteIncarnation(writer, command.Incarnation);
    }

    public static SiteEpoch ReadEpoch(ref ByteReader reader) => new(reader.ReadNonNegative(), ReadId(ref reader), ReadId(ref reader));

    public static long SizeOf(SiteEpoch epoch) => EncodedSize.Varint(checked((ulong)epoch.Number)) + (2 * GuidBytes);

    // The author and the message share one field, so that an absent message takes no space.
    private static string JoinAuthorAndMessage(CommandOrigin origin) =>
        origin.Message.Length == 0 ? origin.Author : $"{origin.Author}\0{origin.Message}";

    private static CommandKind ValidateKind(byte kind, in ByteReader reader)
    {
        if ((CommandKind)kind is >= CommandKind.Put and <= CommandKind.Install or CommandKind.Epoch
            or (>= CommandKind.EtcdTxn and <= CommandKind.RevokeLease) or (>= CommandKind.Break and <= CommandKind.InstallContent))
            return (CommandKind)kind;
        throw reader.CorruptionError($"unknown kind of command {kind}");
    }

    private static TableCommand ReadBody(ref ByteReader reader, CommandKind kind) => kind switch
    {
        CommandKind.Put => ReadPut(ref reader),
        CommandKind.DeleteRange => ReadDeleteRange(ref reader),
        CommandKind.Txn => ReadTxn(ref reader, isEtcd: false),
        CommandKind.EtcdTxn => ReadTxn(ref reader, isEtcd: true),
        CommandKind.Compact => new CompactCommand(reader.ReadSigned()),
        CommandKind.Retire => new MarkRetiringCommand(),
        CommandKind.GrantLease => new GrantLeaseCommand(reader.ReadSigned(), reader.ReadNonNegative()),
        CommandKind.GrantKeyLease => new GrantLeaseCommand(reader.ReadSigned(), reader.ReadNonNegative()) { EndsWithLastKey = true },
        CommandKind.CheckpointLeases => LeaseCheckpointEncoding.Read(ref reader),
        CommandKind.RevokeLease => new RevokeLeaseCommand(reader.ReadSigned(), reader.ReadNonNegative(), reader.ReadNonNegative()),
        CommandKind.Replicated => ReadBatch(ref reader),
        CommandKind.Install => ReadInstall(ref reader, ReadEpoch(ref reader)),
        CommandKind.InstallContent =>
            ReadInstall(ref reader, ReadEpoch(ref reader)) with { HistoryOmittedThrough = reader.ReadNonNegative() },
        CommandKind.Epoch => new EpochCommand(ReadEpoch(ref reader), ReadIncarnation(ref reader)),
        CommandKind.Break => ReadBreak(ref reader, previousBreak: reader.ReadNonNegative()),
        CommandKind.Release => ReleaseEncoding.Read(ref reader) with { Operations = ReadOperations(ref reader, isEtcd: false) },
        _ => new DummyCommand(),
    };

    private static BreakCommand ReadBreak(ref ByteReader reader, long previousBreak) =>
        new(reader.ReadNonNegative(), ReadEpoch(ref reader), ReadIncarnation(ref reader)) { PreviousBreakRevision = previousBreak };

    private static InstallCommand ReadInstall(ref ByteReader reader, SiteEpoch epoch) => new(
        ReadIncarnation(ref reader), reader.ReadNonNegative(), ChainHash.ReadFrom(reader.ReadFixed(ChainHash.SizeInBytes)),
        BinaryPrimitives.ReadUInt128LittleEndian(reader.ReadFixed(FilesHashBytes)))
    {
        Epoch = epoch,
    };

    public static PutFields ReadPutFields(ref ByteReader reader)
    {
        byte flags = reader.ReadFlags(WantPreviousFlag);
        return new PutFields(reader.ReadBytes(), reader.ReadBytes(), (flags & WantPreviousFlag) != 0);
    }

    private static PutCommand ReadPut(ref ByteReader reader)
    {
        PutFields put = ReadPutFields(ref reader);
        return new PutCommand(put.Key, put.Value, put.WantPrevious);
    }

    private static DeleteRangeCommand ReadDeleteRange(ref ByteReader reader)
    {
        byte flags = reader.ReadFlags(WantPreviousFlag | WantCountFlag);
        return new DeleteRangeCommand(KeyRangeEncoding.Read(ref reader), (flags & WantPreviousFlag) != 0, (flags & WantCountFlag) != 0);
    }

    private static void WritePut(ByteWriter writer, ReadOnlyMemory<byte> key, ReadOnlyMemory<byte> value, bool wantPrevious)
    {
        writer.WriteByte(wantPrevious ? WantPreviousFlag : (byte)0);
        writer.WriteBytes(key.Span);
        writer.WriteBytes(value.Span);
    }

    private static void WriteDeleteRange(ByteWriter writer, KeyRange range, bool wantPrevious, bool wantCount)
    {
        writer.WriteByte((byte)((wantPrevious ? WantPreviousFlag : 0) | (wantCount ? WantCountFlag : 0)));
        KeyRangeEncoding.Write(writer, range);
    }

    public static long SizeOf(Incarnation incarnation) => GuidBytes + EncodedSize.Varint(checked((ulong)incarnation.Number));

    /// <summary>The encoded size of the two hashes in an <c>InstallCommand</c>, in bytes.</summary>
    public const int InstallHashBytes = ChainHash.SizeInBytes + FilesHashBytes;

    private static void WriteIncarnation(ByteWriter writer, Incarnation incarnation)
    {
        WriteId(writer, incarnation.History);
        writer.WriteVarint(checked((ulong)incarnation.Number));
    }

    public static Incarnation ReadIncarnation(ref ByteReader reader) => new(ReadId(ref reader), reader.ReadNonNegative());

    private static void WriteEpoch(ByteWriter writer, SiteEpoch epoch)
    {
        writer.WriteVarint(checked((ulong)epoch.Number));
        WriteId(writer, epoch.Site);
        WriteId(writer, epoch.PromotedBy);
    }

    private static void WriteId(ByteWriter writer, Guid id) => id.TryWriteBytes(writer.Reserve(GuidBytes), bigEndian: true, out _);

    private static Guid ReadId(ref ByteReader reader) => new(reader.ReadFixed(GuidBytes), bigEndian: true);

    private static void WriteBatch(ByteWriter writer, ReplicatedBatch batch)
    {
        WriteIncarnation(writer, batch.Incarnation);
        writer.WriteVarint(checked((ulong)batch.BaseRevision));
        writer.WriteVarint((uint)batch.Commands.Length);
        foreach (TableCommand command in batch.Commands)
        {
            if (command is ReplicatedBatch or InstallCommand)
                throw new ArgumentException($"A replicated batch holds a {command.GetType().Name}.", nameof(batch));
            Write(writer, command);
        }
    }

    private static ReplicatedBatch ReadBatch(ref ByteReader reader)
    {
        Incarnation incarnation = ReadIncarnation(ref reader);
        long baseRevision = reader.ReadNonNegative();
        var commands = new TableCommand[reader.ReadCount(minItemBytes: 1)];
        for (int i = 0; i < commands.Length; i++)
        {
            CommandKind kind = ReadKind(ref reader, out CommandOrigin? origin);
            if (kind is CommandKind.Replicated or CommandKind.Install or CommandKind.InstallContent)
                throw reader.CorruptionError($"a replicated batch holds a command of kind {(byte)kind}");
            commands[i] = ReadBody(ref reader, kind, origin);
        }

        return new ReplicatedBatch(incarnation, baseRevision, ImmutableCollectionsMarshal.AsImmutableArray(commands));
    }

    private static void WriteTxn(ByteWriter writer, TxnCommand txn)
    {
        WriteCompares(writer, txn.Compares);
        WriteOperations(writer, txn.Success);
        WriteOperations(writer, txn.Failure);
    }

    private static TxnCommand ReadTxn(ref ByteReader reader, bool isEtcd) =>
        new(ReadCompares(ref reader), ReadOperations(ref reader, isEtcd), ReadOperations(ref reader, isEtcd)) { IsEtcd = isEtcd };

    private static void WriteCompares(ByteWriter writer, ImmutableArray<Compare> compares)
    {
        writer.WriteVarint((uint)compares.Length);
        foreach (ref readonly Compare compare in compares.AsSpan())
        {
            KeyRangeEncoding.Write(writer, compare.Keys);
            writer.WriteByte((byte)compare.Operator);
            writer.WriteByte((byte)compare.Target);
            writer.WriteBytes(compare.Value.Span);
            writer.WriteSigned(compare.Number);
        }
    }

    private static ImmutableArray<Compare> ReadCompares(ref ByteReader reader)
    {
        var compares = new Compare[reader.ReadCount(MinCompareBytes)];
        for (int i = 0; i < compares.Length; i++)
        {
            KeyRange keys = KeyRangeEncoding.Read(ref reader);
            var comparison = (CompareOperator)reader.ReadByte();
            var target = (CompareTarget)reader.ReadByte();
            compares[i] = new Compare(keys, comparison, target, reader.ReadBytes(), reader.ReadSigned());
        }

        return ImmutableCollectionsMarshal.AsImmutableArray(compares);
    }

    private static void WriteOperations(ByteWriter writer, ImmutableArray<TxnOp> operations)
    {
        writer.WriteVarint((uint)operations.Length);
        foreach (TxnOp operation in operations)
            WriteOperation(writer, operation);
    }

    private static void WriteOperation(ByteWriter writer, TxnOp operation)
    {
        switch (operation)
        {
            case TxnOp.Put put when put.RequiresExistingKey || put.LeaseId != 0:
                writer.WriteByte((byte)OperationKind.ConditionalPut);
                writer.WriteByte(
                    (byte)((put.WantPrevious ? WantPreviousFlag : 0) | (put.IgnoreLease ? IgnoreLeaseFlag : 0)
                        | (put.IgnoreValue ? IgnoreValueFlag : 0)));
                writer.WriteBytes(put.Key.Span);
                writer.WriteBytes(put.Value.Span);
                writer.WriteSigned(put.LeaseId);
                writer.WriteVarint(checked((ulong)put.LeaseTtl));
                break;
            case TxnOp.Put put:
                writer.WriteByte((byte)OperationKind.Put);
                WritePut(writer, put.Key, put.Value, put.WantPrevious);
                break;
            case TxnOp.DeleteRange delete:
                writer.WriteByte((byte)OperationKind.DeleteRange);
                WriteDeleteRange(writer, delete.Keys, delete.WantPrevious, delete.WantCount);
                break;
            case TxnOp.Range range:
                writer.WriteByte((byte)OperationKind.Range);
                writer.WriteByte((byte)((range.KeysOnly ? KeysOnlyFlag : 0) | (range.CountOnly ? CountOnlyFlag : 0)));
                writer.WriteSigned(range.Limit);
                KeyRangeEncoding.Write(writer, range.Keys);
                break;
            case TxnOp.Select select:
                writer.WriteByte((byte)OperationKind.EtcdRange);
                Write(writer, select.Selection);
                break;
            case TxnOp.Txn inner:
                writer.WriteByte((byte)OperationKind.Txn);
                WriteTxn(writer, inner.Command);
                break;
        }
    }

    private static void Write(ByteWriter writer, in EtcdRangeQuery selection)
    {
        writer.WriteByte((byte)((selection.KeysOnly ? KeysOnlyFlag : 0) | (selection.CountOnly ? CountOnlyFlag : 0)));
        writer.WriteByte((byte)selection.Order);
        writer.WriteByte((byte)selection.SortTarget);
        writer.WriteSigned(selection.Limit);
        writer.WriteSigned(selection.Revision);
        writer.WriteSigned(selection.MinModRevision);
        writer.WriteSigned(selection.MaxModRevision);
        writer.WriteSigned(selection.MinCreateRevision);
        writer.WriteSigned(selection.MaxCreateRevision);
        KeyRangeEncoding.Write(writer, selection.Keys);
    }

    private static EtcdRangeQuery ReadEtcdRangeQuery(ref ByteReader reader)
    {
        byte flags = reader.ReadFlags(KeysOnlyFlag | CountOnlyFlag);
        var order = (EtcdSortOrder)reader.ReadByte();
        var target = (EtcdSortTarget)reader.ReadByte();
        if (order > EtcdSortOrder.Descending || target > EtcdSortTarget.Value)
            throw reader.CorruptionError($"unknown order {(byte)order} or {(byte)target}");
        EtcdRangeQuery selection = new(
            default, reader.ReadSigned(), reader.ReadSigned(), (flags & KeysOnlyFlag) != 0, (flags & CountOnlyFlag) != 0)
        {
            Order = order,
            SortTarget = target,
            MinModRevision = reader.ReadSigned(),
            MaxModRevision = reader.ReadSigned(),
            MinCreateRevision = reader.ReadSigned(),
            MaxCreateRevision = reader.ReadSigned(),
        };
        return selection with { Keys = KeyRangeEncoding.Read(ref reader) };
    }

    private static ImmutableArray<TxnOp> ReadOperations(ref ByteReader reader, bool isEtcd)
    {
        var operations = new TxnOp[reader.ReadCount(MinOperationBytes)];
        for (int i = 0; i < operations.Length; i++)
            operations[i] = ReadOperation(ref reader, isEtcd);
        return ImmutableCollectionsMarshal.AsImmutableArray(operations);
    }

    private static TxnOp ReadOperation(ref ByteReader reader, bool isEtcd)
    {
        byte kind = reader.ReadByte();
        // The OperationKind values after Range are valid only in etcd transactions. ConditionalPut is valid in any transaction, because it
        // is also used to replicate a put with a lease to other sites.
        if ((OperationKind)kind > OperationKind.Range && (isEtcd || (OperationKind)kind == OperationKind.ConditionalPut))
            return ReadEtcdOperation(ref reader, kind);
        switch ((OperationKind)kind)
        {
            case OperationKind.Put:
                PutFields put = ReadPutFields(ref reader);
                return new TxnOp.Put(put.Key, put.Value, put.WantPrevious);
            case OperationKind.DeleteRange:
                DeleteRangeCommand delete = ReadDeleteRange(ref reader);
                return new TxnOp.DeleteRange(delete.Range, delete.WantPrevious, delete.WantCount);
            case OperationKind.Range:
                byte flags = reader.ReadFlags(KeysOnlyFlag | CountOnlyFlag);
                long limit = reader.ReadSigned();
                return new TxnOp.Range(KeyRangeEncoding.Read(ref reader), limit, (flags & KeysOnlyFlag) != 0, (flags & CountOnlyFlag) != 0);
            default:
                throw reader.CorruptionError($"unknown kind of operation {kind}");
        }
    }

    private static TxnOp ReadEtcdOperation(ref ByteReader reader, byte kind)
    {
        switch ((OperationKind)kind)
        {
            case OperationKind.ConditionalPut:
                byte flags = reader.ReadFlags(WantPreviousFlag | IgnoreLeaseFlag | IgnoreValueFlag);
                return new TxnOp.Put(reader.ReadBytes(), reader.ReadBytes(), (flags & WantPreviousFlag) != 0)
                {
                    IgnoreLease = (flags & IgnoreLeaseFlag) != 0,
                    IgnoreValue = (flags & IgnoreValueFlag) != 0,
                    LeaseId = reader.ReadSigned(),
                    LeaseTtl = reader.ReadNonNegative(),
                };
            case OperationKind.EtcdRange:
                return new TxnOp.Select(ReadEtcdRangeQuery(ref reader));
            case OperationKind.Txn:
                return new TxnOp.Txn(ReadTxn(ref reader, isEtcd: true));
            default:
                throw reader.CorruptionError($"unknown kind of operation {kind}");
        }
    }
}

/// <summary>A decoded put whose key and value are slices of its Raft entry. A struct, so that the hot path does not allocate.</summary>
internal readonly record struct PutFields(
    ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, bool WantPrevious, CommandOrigin? Origin = null);
