using System.Collections.Immutable;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Mvcc;
using Regatta.Replication.Feed;
using Compare = Regatta.Core.Compare;
using SiteEpoch = Regatta.Core.SiteEpoch;
using WireCompare = Regatta.Protocol.Mvcc.Compare;
using WireEpoch = Regatta.Protocol.Mvcc.SiteEpoch;

namespace Regatta.Replication;

/// <summary>
/// Converts commands to and from the protobuf messages used for replication between sites. Keys and values are not copied, so the result
/// shares memory with the input. Pure and thread-safe.
/// </summary>
public static class CommandProtoMapper
{
    private static readonly ByteString OpenRangeEnd = ByteString.CopyFrom(0);

    /// <param name="command">
    /// A command read from the changelog. Such commands contain no compares, range reads or requests for previous values.
    /// </param>
    public static Command ToProto(ByteString table, RevisionedCommand command)
    {
        Command message = new() { Table = table, LeaderIndex = (ulong)command.Revision };
        switch (command.Command)
        {
            case DummyCommand:
                message.Type = Command.Types.CommandType.Dummy;
                break;
            case EpochCommand epoch:
                message.Type = Command.Types.CommandType.Dummy;
                message.Epoch = ToProto(epoch.Epoch, epoch.Incarnation);
                break;
            case BreakCommand historyBreak:
                message.Type = Command.Types.CommandType.Dummy;
                (message.Epoch, message.IsBreak) = (ToProto(historyBreak.Epoch, historyBreak.Incarnation), true);
                break;
            case ReleaseCommand release:
                message.Type = Command.Types.CommandType.Release;
                (message.Epoch, message.Release) = (ToProto(release.NewEpoch, release.Incarnation), ToProto(release));
                break;
            case PutCommand put:
                message.Type = Command.Types.CommandType.Put;
                message.Kv = new KeyValue { Key = Bytes(put.Key), Value = Bytes(put.Value) };
                break;
            case TxnCommand { Compares: [], Failure: [], Success: var operations }:
                message.Type = Command.Types.CommandType.Txn;
                message.Txn = new Txn();
                message.Txn.Success.AddRange(operations.Select(ToRequestOp));
                break;
            default:
                throw new ArgumentException($"This {command.Command.GetType().Name} cannot occur in a changelog.", nameof(command));
        }

        return message;
    }

    /// <summary>
    /// Converts a message of Go Regatta, which holds the client's original request. Like Go Regatta, it skips an operation of an unknown
    /// kind and ignores leases.
    /// </summary>
    /// <exception cref="InvalidDataException">No single command has the same effect, as for a SEQUENCE.</exception>
    public static TableCommand FromGoProto(Command message)
    {
        if (message is { Type: Command.Types.CommandType.Txn, Txn: { } txn })
            return new TxnCommand([.. txn.Compare.Select(ReadGoCompare)], ReadKnown(txn.Success), ReadKnown(txn.Failure));
        return FromProto(message);

        static ImmutableArray<TxnOp> ReadKnown(IEnumerable<RequestOp> operations) =>
            [.. operations.Select(TxnProtoReader.ReadOperation).OfType<TxnOp>()];
    }

    /// <summary>Converts a leader site's protobuf message to a command. For Go Regatta, use <see cref="FromGoProto"/>.</summary>
    /// <exception cref="InvalidDataException">
    /// The command type is not one that leader sites send, or a required field is missing.
    /// </exception>
    public static TableCommand FromProto(Command message)
    {
        ArgumentNullException.ThrowIfNull(message);
        switch (message)
        {
            case { Type: Command.Types.CommandType.Dummy, Epoch: { } marker }:
                Incarnation incarnation = IncarnationOf(marker);
                if (message.IsBreak)
                    return new BreakCommand((long)Math.Min(message.LeaderIndex, long.MaxValue), FromProto(marker.Epoch), incarnation);
                return new EpochCommand(FromProto(marker.Epoch), incarnation);
            case { Type: Command.Types.CommandType.Release, Epoch: { } marker, Release: { } release }:
                return FromProto(release, marker, (long)Math.Min(message.LeaderIndex, long.MaxValue));
            case { Type: Command.Types.CommandType.Dummy }:
                return new DummyCommand();
            case { Type: Command.Types.CommandType.Put, Kv: { } pair }:
                return new PutCommand(pair.Key.Memory, pair.Value.Memory, WantPrevious: false);
            case { Type: Command.Types.CommandType.Delete, Kv: { } pair }:
                return new DeleteRangeCommand(ReadRange(pair.Key, message), WantPrevious: false, WantCount: false);
            case { Type: Command.Types.CommandType.PutBatch, Batch: var batch }:
                return UnconditionalTxn(
                    batch.Select(static pair => new TxnOp.Put(pair.Key.Memory, pair.Value.Memory, WantPrevious: false)));
            case { Type: Command.Types.CommandType.DeleteBatch, Batch: var batch }:
                return UnconditionalTxn(batch.Select(
                    static pair => new TxnOp.DeleteRange(KeyRange.Single(pair.Key.Memory), WantPrevious: false, WantCount: false)));
            case { Type: Command.Types.CommandType.Txn, Txn: { } txn }:
                return new TxnCommand([.. txn.Compare.Select(ReadGoCompare)], ReadOperations(txn.Success), ReadOperations(txn.Failure));
            default:
                throw new InvalidDataException(
                    $"the command is of kind {message.Type}, or lacks what that kind needs; a leader site sends no such command");
        }
    }

    public static WireEpoch ToProto(SiteEpoch epoch) =>
        new() { Number = (ulong)epoch.Number, Site = Id(epoch.Site), By = Id(epoch.PromotedBy) };

    /// <summary>Returns the default epoch for null.</summary>
    /// <exception cref="InvalidDataException">An id in the message is not 16 bytes long.</exception>
    public static SiteEpoch FromProto(WireEpoch? epoch) =>
        epoch is null ? default : new SiteEpoch((long)Math.Min(epoch.Number, long.MaxValue), Id(epoch.Site), Id(epoch.By));

    /// <summary>Encodes an id as 16 big-endian bytes, which matches the byte order of its text form.</summary>
    public static ByteString Id(Guid id) => ByteString.CopyFrom(id.ToByteArray(bigEndian: true));

    /// <exception cref="InvalidDataException">The id is not 16 bytes long.</exception>
    public static Guid Id(ByteString id)
    {
        if (id.Length != 16)
            throw new InvalidDataException("an id in a message of another site does not have 16 bytes");
        return new Guid(id.Span, bigEndian: true);
    }

    /// <summary>
    /// Returns the <c>range_end</c> field that encodes a key range. This is the inverse of <see cref="KeyRange.FromWire"/>.
    /// </summary>
    public static ByteString RangeEnd(KeyRange range) => range.Kind switch
    {
        KeyRangeKind.Single => ByteString.Empty,
        KeyRangeKind.From => OpenRangeEnd,
        _ => Bytes(range.End),
    };

    // In a replicated command, only an absent range_end means a single key. This differs from client requests, where an empty range_end
    // also means a single key.
    private static KeyRange ReadRange(ByteString key, Command message)
    {
        if (!message.HasRangeEnd)
            return KeyRange.Single(key.Memory);
        if (message.RangeEnd == OpenRangeEnd)
            return KeyRange.From(key.Memory);
        return KeyRange.Interval(key.Memory, message.RangeEnd.Memory);
    }

    private static BegunEpoch ToProto(SiteEpoch epoch, Incarnation incarnation) =>
        new() { Epoch = ToProto(epoch), HistoryId = Id(incarnation.History), Incarnation = (ulong)incarnation.Number };

    private static Incarnation IncarnationOf(BegunEpoch marker) =>
        new(Id(marker.HistoryId), (long)Math.Min(marker.Incarnation, long.MaxValue));

    private static ReleaseStep ToProto(ReleaseCommand release) => new()
    {
        Before = release.BaseRevision,
        Slot = release.Staging.RingSlot,
        Since = release.Staging.StagedSinceRevision,
        Fork = release.Staging.RingForkRevision,
        Retracts = release.RevertsAbortedRelease,
        Records =
        {
            release.HiddenRecords.Select(static record => new ReleaseStep.Types.Record { Id = record.Id, Value = Bytes(record.Value) }),
        },
        Operations = { release.Operations.Select(ToRequestOp) },
    };

    private static ReleaseCommand FromProto(ReleaseStep step, BegunEpoch marker, long revision)
    {
        if (step is not { Slot: >= 0 and < StagedRevisionScheme.RevisionStride / 2, Since: >= 0, Fork: >= 0 }
            || step.Records.Any(static record => record.Id < 0))
            throw new InvalidDataException("a release of the leader site has a number that is out of range");
        return new ReleaseCommand(IncarnationOf(marker), step.Before, revision, new StagedRevisionScheme(step.Slot, step.Since, step.Fork))
        {
            NewEpoch = FromProto(marker.Epoch),
            RevertsAbortedRelease = step.Retracts,
            HiddenRecords = [.. step.Records.Select(static record => new HiddenRecord(record.Id, record.Value.Memory))],
            Operations = ReadOperations(step.Operations),
        };
    }

    private static TxnCommand UnconditionalTxn(IEnumerable<TxnOp> operations) => new([], [.. operations], []);

    private static ImmutableArray<TxnOp> ReadOperations(IEnumerable<RequestOp> operations) =>
        [.. operations.Select(static operation => ReadLeasedPut(operation) ?? TxnProtoReader.ReadOperation(operation)
            ?? throw new InvalidDataException("a transaction of the leader site has an operation of an unknown kind"))];

    /// <summary>Returns null unless the operation is a put with a lease.</summary>
    private static TxnOp.Put? ReadLeasedPut(RequestOp operation)
    {
        if (operation.RequestPut is not { Lease: not 0, LeaseTtl: > 0 } put)
            return null;
        return new TxnOp.Put(put.Key.Memory, put.Value.Memory, WantPrevious: false) { LeaseId = put.Lease, LeaseTtl = put.LeaseTtl };
    }

    // Converts a condition of a replicated transaction. Only Go Regatta replicates conditions, so its rules apply: anything other than a
    // comparison of values means "the key exists".
    private static Compare ReadGoCompare(WireCompare compare)
    {
        if (compare is { Target: WireCompare.Types.CompareTarget.Value, HasValue: true } && Enum.IsDefined(compare.Result))
            return TxnProtoReader.ReadCompare(compare);
        return TxnProtoReader.ReadCompare(new WireCompare { Key = compare.Key, RangeEnd = compare.RangeEnd });
    }

    private static RequestOp ToRequestOp(TxnOp operation) => operation switch
    {
        TxnOp.Put put => new RequestOp
        {
            RequestPut =
                new RequestOp.Types.Put { Key = Bytes(put.Key), Value = Bytes(put.Value), Lease = put.LeaseId, LeaseTtl = put.LeaseTtl },
        },
        TxnOp.DeleteRange delete => new RequestOp
        {
            RequestDeleteRange = new RequestOp.Types.DeleteRange { Key = Bytes(delete.Keys.Start), RangeEnd = RangeEnd(delete.Keys) },
        },
        _ => throw new ArgumentException($"A changelog has no {operation.GetType().Name}.", nameof(operation)),
    };

    private static ByteString Bytes(ReadOnlyMemory<byte> bytes) => UnsafeByteOperations.UnsafeWrap(bytes);
}
