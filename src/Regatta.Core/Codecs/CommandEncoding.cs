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
}

/// <summary>The type tag (first byte) of an encoded transaction operation. The numbers are stored on disk.</summary>
internal enum OperationKind : byte
{
    Put = 1,
    DeleteRange = 2,
    Range = 3,

    /// <summary>An etcd put that attaches a lease, or keeps the key's current value or lease.</summary>
    ConditionalPut = 4,
    Select = 5,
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
    private const byte Previous = 1;
    private const byte WithCount = 2;
    private const byte OnlyKeys = 1;
    private const byte OnlyCount = 2;

    private const byte KeepsLease = 2;
    private const byte KeepsValue = 4;

    private const int IdBytes = 16;
    private const int FilesBytes = 16;

    /// <summary>Bytes in the smallest encoded compare: an empty key, operator, target, an empty value and a one-byte number.</summary>
    private const int SmallestCompare = 6;

    /// <summary>The size in bytes of the smallest encoded operation, which is a put with an empty key and value.</summary>
    private const int SmallestOperation = 4;

    public static void Write(ByteWriter writer, TableCommand command)
    {
        if (command.Origin is { } origin)
        {
            writer.Byte((byte)(origin.Trace is null ? CommandKind.Origin : CommandKind.TracedOrigin));
            Write(writer, origin);
            if (origin.Trace is { } trace)
                TraceBytes.Write(trace, writer.Take(TraceBytes.Length));
        }

        switch (command)
        {
            case PutCommand put:
                writer.Byte((byte)CommandKind.Put);
                WritePut(writer, put.Key, put.Value, put.WantPrevious);
                break;
            case DeleteRangeCommand delete:
                writer.Byte((byte)CommandKind.DeleteRange);
                WriteDeleteRange(writer, delete.Range, delete.WantPrevious, delete.WantCount);
                break;
            case TxnCommand txn:
                writer.Byte((byte)(txn.IsEtcd ? CommandKind.EtcdTxn : CommandKind.Txn));
                WriteTxn(writer, txn);
                break;
            case DummyCommand:
                writer.Byte((byte)CommandKind.Dummy);
                break;
            case ReplicatedBatch batch:
                writer.Byte((byte)CommandKind.Replicated);
                WriteBatch(writer, batch);
                break;
            case EpochCommand epoch:
                writer.Byte((byte)CommandKind.Epoch);
                Write(writer, epoch);
                break;
            case BreakCommand jump:
                writer.Byte((byte)CommandKind.Break);
                writer.Varint(checked((ulong)jump.After));
                Write(writer, jump);
                break;
            case ReleaseCommand release:
                writer.Byte((byte)CommandKind.Release);
                ReleaseEncoding.Write(writer, release);
                WriteOperations(writer, release.Operations);
                break;
            case CompactCommand compact:
                writer.Byte((byte)CommandKind.Compact);
                writer.Signed(compact.Revision);
                break;
            case RetireCommand:
                writer.Byte((byte)CommandKind.Retire);
                break;
            case GrantLeaseCommand grant:
                writer.Byte((byte)CommandKind.GrantLease);
                writer.Signed(grant.Id);
                writer.Varint(checked((ulong)grant.Ttl));
                break;
            case RevokeLeaseCommand revoke:
                writer.Byte((byte)CommandKind.RevokeLease);
                writer.Signed(revoke.Id);
                writer.Varint(checked((ulong)revoke.Term));
                writer.Varint(checked((ulong)revoke.Granted));
                break;
            case InstallCommand install:
                writer.Byte((byte)CommandKind.Install);
                WriteEpoch(writer, install.Epoch);
                WriteIncarnation(writer, install.Incarnation);
                writer.Varint(checked((ulong)install.Revision));
                install.Chain.WriteTo(writer.Take(ChainHash.Bytes));
                BinaryPrimitives.WriteUInt128LittleEndian(writer.Take(FilesBytes), install.Files);
                break;
            default:
                throw new ArgumentException($"{command.GetType().Name} cannot be encoded as a log entry.", nameof(command));
        }
    }

    public static CommandKind ReadKind(ref ByteReader reader) => Known(reader.Byte(), reader);

    /// <summary>Reads a command's optional origin (author and time) and its type tag.</summary>
    public static CommandKind ReadKind(ref ByteReader reader, out CommandOrigin? origin)
    {
        byte kind = reader.Byte();
        if (kind is not ((byte)CommandKind.Origin or (byte)CommandKind.TracedOrigin))
        {
            origin = null;
            return Known(kind, reader);
        }

        origin = ReadOrigin(ref reader);
        if (kind == (byte)CommandKind.TracedOrigin)
            origin = origin with { Trace = TraceBytes.Read(reader.Fixed(TraceBytes.Length)) };
        return ReadKind(ref reader);
    }

    /// <summary>Reads the fields of a command whose type tag has already been read.</summary>
    public static TableCommand ReadBody(ref ByteReader reader, CommandKind kind, CommandOrigin? origin)
    {
        TableCommand command = ReadBody(ref reader, kind);
        return origin is null ? command : command with { Origin = origin };
    }

    /// <summary>Writes a command's author, message and time. Raft entries and the changelog share this encoding.</summary>
    public static void Write(ByteWriter writer, CommandOrigin origin)
    {
        writer.Bytes(Encoding.UTF8.GetBytes(TextOf(origin)));
        writer.Varint(checked((ulong)origin.Time));
    }

    public static CommandOrigin ReadOrigin(ref ByteReader reader)
    {
        string text = Encoding.UTF8.GetString(reader.Bytes().Span);
        int end = text.IndexOf('\0', StringComparison.Ordinal);
        return end < 0 ? new(text, reader.Natural()) : new(text[..end], reader.Natural()) { Message = text[(end + 1)..] };
    }

    public static long SizeOf(CommandOrigin origin)
    {
        int text = Encoding.UTF8.GetByteCount(TextOf(origin));
        return Sizes.Varint((uint)text) + text + Sizes.Varint(checked((ulong)origin.Time))
            + (origin.Trace is null ? 0 : TraceBytes.Length);
    }

    /// <summary>Writes the command's fields without a type tag. Raft entries and the changelog share this encoding.</summary>
    public static void Write(ByteWriter writer, EpochCommand command)
    {
        WriteEpoch(writer, command.Epoch);
        WriteIncarnation(writer, command.Incarnation);
    }

    /// <summary>Writes a history break's revision, epoch and table identity. Raft entries and the changelog share this encoding.</summary>
    public static void Write(ByteWriter writer, BreakCommand command)
    {
        writer.Varint(checked((ulong)command.Revision));
        WriteEpoch(writer, command.Epoch);
        WriteIncarnation(writer, command.Incarnation);
    }

    public static SiteEpoch ReadEpoch(ref ByteReader reader) => new(reader.Natural(), ReadId(ref reader), ReadId(ref reader));

    public static long SizeOf(SiteEpoch epoch) => Sizes.Varint(checked((ulong)epoch.Number)) + (2 * IdBytes);

    // The author and the message share one field, so that an absent message takes no space.
    private static string TextOf(CommandOrigin origin) => origin.Message.Length == 0 ? origin.Author : $"{origin.Author}\0{origin.Message}";

    private static CommandKind Known(byte kind, in ByteReader reader) =>
        (CommandKind)kind is >= CommandKind.Put and <= CommandKind.Install or CommandKind.Epoch
            or (>= CommandKind.EtcdTxn and <= CommandKind.RevokeLease) or (>= CommandKind.Break and <= CommandKind.Retire)
        ? (CommandKind)kind
        : throw reader.Corrupt($"unknown kind of command {kind}");

    private static TableCommand ReadBody(ref ByteReader reader, CommandKind kind) => kind switch
    {
        CommandKind.Put => ReadPut(ref reader),
        CommandKind.DeleteRange => ReadDeleteRange(ref reader),
        CommandKind.Txn => ReadTxn(ref reader, isEtcd: false),
        CommandKind.EtcdTxn => ReadTxn(ref reader, isEtcd: true),
        CommandKind.Compact => new CompactCommand(reader.Signed()),
        CommandKind.Retire => new RetireCommand(),
        CommandKind.GrantLease => new GrantLeaseCommand(reader.Signed(), reader.Natural()),
        CommandKind.RevokeLease => new RevokeLeaseCommand(reader.Signed(), reader.Natural(), reader.Natural()),
        CommandKind.Replicated => ReadBatch(ref reader),
        CommandKind.Install => ReadInstall(ref reader, ReadEpoch(ref reader)),
        CommandKind.Epoch => new EpochCommand(ReadEpoch(ref reader), ReadIncarnation(ref reader)),
        CommandKind.Break => ReadBreak(ref reader, after: reader.Natural()),
        CommandKind.Release => ReleaseEncoding.Read(ref reader) with { Operations = ReadOperations(ref reader, isEtcd: false) },
        _ => new DummyCommand(),
    };

    private static BreakCommand ReadBreak(ref ByteReader reader, long after) =>
        new(reader.Natural(), ReadEpoch(ref reader), ReadIncarnation(ref reader)) { After = after };

    private static InstallCommand ReadInstall(ref ByteReader reader, SiteEpoch epoch) => new(
        ReadIncarnation(ref reader), reader.Natural(), ChainHash.ReadFrom(reader.Fixed(ChainHash.Bytes)),
        BinaryPrimitives.ReadUInt128LittleEndian(reader.Fixed(FilesBytes)))
    {
        Epoch = epoch,
    };

    public static PutFields ReadPutFields(ref ByteReader reader)
    {
        byte flags = reader.Flags(Previous);
        return new PutFields(reader.Bytes(), reader.Bytes(), (flags & Previous) != 0);
    }

    private static PutCommand ReadPut(ref ByteReader reader)
    {
        PutFields put = ReadPutFields(ref reader);
        return new PutCommand(put.Key, put.Value, put.WantPrevious);
    }

    private static DeleteRangeCommand ReadDeleteRange(ref ByteReader reader)
    {
        byte flags = reader.Flags(Previous | WithCount);
        return new DeleteRangeCommand(KeyRangeEncoding.Read(ref reader), (flags & Previous) != 0, (flags & WithCount) != 0);
    }

    private static void WritePut(ByteWriter writer, ReadOnlyMemory<byte> key, ReadOnlyMemory<byte> value, bool wantPrevious)
    {
        writer.Byte(wantPrevious ? Previous : (byte)0);
        writer.Bytes(key.Span);
        writer.Bytes(value.Span);
    }

    private static void WriteDeleteRange(ByteWriter writer, KeyRange range, bool wantPrevious, bool wantCount)
    {
        writer.Byte((byte)((wantPrevious ? Previous : 0) | (wantCount ? WithCount : 0)));
        KeyRangeEncoding.Write(writer, range);
    }

    /// <summary>The encoded size of an incarnation, in bytes.</summary>
    public static long SizeOf(Incarnation incarnation) => IdBytes + Sizes.Varint(checked((ulong)incarnation.Number));

    /// <summary>The encoded size of the two hashes in an <c>InstallCommand</c>, in bytes.</summary>
    public const int InstallHashes = ChainHash.Bytes + FilesBytes;

    private static void WriteIncarnation(ByteWriter writer, Incarnation incarnation)
    {
        WriteId(writer, incarnation.History);
        writer.Varint(checked((ulong)incarnation.Number));
    }

    public static Incarnation ReadIncarnation(ref ByteReader reader) => new(ReadId(ref reader), reader.Natural());

    private static void WriteEpoch(ByteWriter writer, SiteEpoch epoch)
    {
        writer.Varint(checked((ulong)epoch.Number));
        WriteId(writer, epoch.Site);
        WriteId(writer, epoch.By);
    }

    private static void WriteId(ByteWriter writer, Guid id) => id.TryWriteBytes(writer.Take(IdBytes), bigEndian: true, out _);

    private static Guid ReadId(ref ByteReader reader) => new(reader.Fixed(IdBytes), bigEndian: true);

    private static void WriteBatch(ByteWriter writer, ReplicatedBatch batch)
    {
        WriteIncarnation(writer, batch.Incarnation);
        writer.Varint(checked((ulong)batch.Before));
        writer.Varint((uint)batch.Commands.Length);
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
        long before = reader.Natural();
        var commands = new TableCommand[reader.Count(smallest: 1)];
        for (int i = 0; i < commands.Length; i++)
        {
            CommandKind kind = ReadKind(ref reader, out CommandOrigin? origin);
            commands[i] = kind is CommandKind.Replicated or CommandKind.Install
                ? throw reader.Corrupt($"a replicated batch holds a command of kind {(byte)kind}")
                : ReadBody(ref reader, kind, origin);
        }

        return new ReplicatedBatch(incarnation, before, ImmutableCollectionsMarshal.AsImmutableArray(commands));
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
        writer.Varint((uint)compares.Length);
        foreach (ref readonly Compare compare in compares.AsSpan())
        {
            KeyRangeEncoding.Write(writer, compare.Keys);
            writer.Byte((byte)compare.Operator);
            writer.Byte((byte)compare.Target);
            writer.Bytes(compare.Value.Span);
            writer.Signed(compare.Number);
        }
    }

    private static ImmutableArray<Compare> ReadCompares(ref ByteReader reader)
    {
        var compares = new Compare[reader.Count(SmallestCompare)];
        for (int i = 0; i < compares.Length; i++)
        {
            KeyRange keys = KeyRangeEncoding.Read(ref reader);
            var comparison = (CompareOperator)reader.Byte();
            var target = (CompareTarget)reader.Byte();
            compares[i] = new Compare(keys, comparison, target, reader.Bytes(), reader.Signed());
        }

        return ImmutableCollectionsMarshal.AsImmutableArray(compares);
    }

    private static void WriteOperations(ByteWriter writer, ImmutableArray<TxnOp> operations)
    {
        writer.Varint((uint)operations.Length);
        foreach (TxnOp operation in operations)
            WriteOperation(writer, operation);
    }

    private static void WriteOperation(ByteWriter writer, TxnOp operation)
    {
        switch (operation)
        {
            case TxnOp.Put put when put.NeedsKey || put.Lease != 0:
                writer.Byte((byte)OperationKind.ConditionalPut);
                writer.Byte(
                    (byte)((put.WantPrevious ? Previous : 0) | (put.KeepsLease ? KeepsLease : 0) | (put.KeepsValue ? KeepsValue : 0)));
                writer.Bytes(put.Key.Span);
                writer.Bytes(put.Value.Span);
                writer.Signed(put.Lease);
                writer.Varint(checked((ulong)put.LeaseTtl));
                break;
            case TxnOp.Put put:
                writer.Byte((byte)OperationKind.Put);
                WritePut(writer, put.Key, put.Value, put.WantPrevious);
                break;
            case TxnOp.DeleteRange delete:
                writer.Byte((byte)OperationKind.DeleteRange);
                WriteDeleteRange(writer, delete.Keys, delete.WantPrevious, delete.WantCount);
                break;
            case TxnOp.Range range:
                writer.Byte((byte)OperationKind.Range);
                writer.Byte((byte)((range.KeysOnly ? OnlyKeys : 0) | (range.CountOnly ? OnlyCount : 0)));
                writer.Signed(range.Limit);
                KeyRangeEncoding.Write(writer, range.Keys);
                break;
            case TxnOp.Select select:
                writer.Byte((byte)OperationKind.Select);
                Write(writer, select.Selection);
                break;
            case TxnOp.Txn inner:
                writer.Byte((byte)OperationKind.Txn);
                WriteTxn(writer, inner.Command);
                break;
        }
    }

    private static void Write(ByteWriter writer, in Selection selection)
    {
        writer.Byte((byte)((selection.KeysOnly ? OnlyKeys : 0) | (selection.CountOnly ? OnlyCount : 0)));
        writer.Byte((byte)selection.Order);
        writer.Byte((byte)selection.Target);
        writer.Signed(selection.Limit);
        writer.Signed(selection.Revision);
        writer.Signed(selection.MinModRevision);
        writer.Signed(selection.MaxModRevision);
        writer.Signed(selection.MinCreateRevision);
        writer.Signed(selection.MaxCreateRevision);
        KeyRangeEncoding.Write(writer, selection.Keys);
    }

    private static Selection ReadSelection(ref ByteReader reader)
    {
        byte flags = reader.Flags(OnlyKeys | OnlyCount);
        var order = (SelectionOrder)reader.Byte();
        var target = (SelectionTarget)reader.Byte();
        if (order > SelectionOrder.Descending || target > SelectionTarget.Value)
            throw reader.Corrupt($"unknown order {(byte)order} or {(byte)target}");
        Selection selection = new(default, reader.Signed(), reader.Signed(), (flags & OnlyKeys) != 0, (flags & OnlyCount) != 0)
        {
            Order = order,
            Target = target,
            MinModRevision = reader.Signed(),
            MaxModRevision = reader.Signed(),
            MinCreateRevision = reader.Signed(),
            MaxCreateRevision = reader.Signed(),
        };
        return selection with { Keys = KeyRangeEncoding.Read(ref reader) };
    }

    private static ImmutableArray<TxnOp> ReadOperations(ref ByteReader reader, bool isEtcd)
    {
        var operations = new TxnOp[reader.Count(SmallestOperation)];
        for (int i = 0; i < operations.Length; i++)
            operations[i] = ReadOperation(ref reader, isEtcd);
        return ImmutableCollectionsMarshal.AsImmutableArray(operations);
    }

    private static TxnOp ReadOperation(ref ByteReader reader, bool isEtcd)
    {
        byte kind = reader.Byte();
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
                byte flags = reader.Flags(OnlyKeys | OnlyCount);
                long limit = reader.Signed();
                return new TxnOp.Range(KeyRangeEncoding.Read(ref reader), limit, (flags & OnlyKeys) != 0, (flags & OnlyCount) != 0);
            default:
                throw reader.Corrupt($"unknown kind of operation {kind}");
        }
    }

    private static TxnOp ReadEtcdOperation(ref ByteReader reader, byte kind)
    {
        switch ((OperationKind)kind)
        {
            case OperationKind.ConditionalPut:
                byte flags = reader.Flags(Previous | KeepsLease | KeepsValue);
                return new TxnOp.Put(reader.Bytes(), reader.Bytes(), (flags & Previous) != 0)
                {
                    KeepsLease = (flags & KeepsLease) != 0,
                    KeepsValue = (flags & KeepsValue) != 0,
                    Lease = reader.Signed(),
                    LeaseTtl = reader.Natural(),
                };
            case OperationKind.Select:
                return new TxnOp.Select(ReadSelection(ref reader));
            case OperationKind.Txn:
                return new TxnOp.Txn(ReadTxn(ref reader, isEtcd: true));
            default:
                throw reader.Corrupt($"unknown kind of operation {kind}");
        }
    }
}

/// <summary>A decoded put whose key and value are slices of its Raft entry. A struct, so that the hot path does not allocate.</summary>
internal readonly record struct PutFields(
    ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, bool WantPrevious, CommandOrigin? Origin = null);
