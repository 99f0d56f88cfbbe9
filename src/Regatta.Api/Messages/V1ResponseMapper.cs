using System.Collections.Immutable;
using System.Diagnostics.CodeAnalysis;
using Google.Protobuf;
using Google.Protobuf.Collections;
using Regatta.Core;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;
using Regatta.Server;
using Regatta.Server.Calls;

namespace Regatta.Api.Messages;

/// <summary>The reverse mappings serve calls forwarded to the leader site. Keys and values are not copied.</summary>
internal static class V1ResponseMapper
{
    public static ResponseHeader ToResponseHeader(in ReplyHeader header) => new()
    {
        ShardId = (ulong)header.GroupId,
        ReplicaId = (ulong)header.NodeId,
        Revision = (ulong)header.Revision,
        RaftTerm = (ulong)header.Term,
        RaftLeaderId = (ulong)header.LeaderNodeId,
        Epoch = (ulong)header.ForcedEpoch,
    };

    [return: NotNullIfNotNull(nameof(record))]
    public static KeyValue? ToKeyValue(KeyRecord? record) => record is null ? null : new()
    {
        Key = WireBytes.Wrap(record.Key),
        Value = WireBytes.Wrap(record.Value),
        CreateRevision = record.Header.CreateRevision,
        ModRevision = record.Header.ModRevision,
        Version = record.Header.Version,
        Lease = record.Header.LeaseId,
    };

    public static RangeResponse ToRangeResponse(RangePage page, in ReplyHeader header)
    {
        RangeResponse reply = new() { Header = ToResponseHeader(header), More = page.More, Count = page.Count };
        AddKeyValues(reply.Kvs, page.Records);
        return reply;
    }

    public static DeleteRangeResponse ToDeleteResponse(DeleteRangeResult result, in ReplyHeader header)
    {
        DeleteRangeResponse reply = new() { Header = ToResponseHeader(header), Deleted = result.Deleted };
        AddKeyValues(reply.PrevKvs, result.Previous);
        return reply;
    }

    public static TxnResponse ToTxnResponse(TxnResult result, in ReplyHeader header)
    {
        TxnResponse reply = new() { Header = ToResponseHeader(header), Succeeded = result.Succeeded };
        reply.Responses.Capacity = result.Responses.Length;
        foreach (TxnOpResult operation in result.Responses)
            reply.Responses.Add(ToResponseOp(operation));
        return reply;
    }

    public static ReplyHeader FromProto(ResponseHeader? header) => header is null
        ? default
        : new((long)header.ShardId, (long)header.ReplicaId, (long)header.Revision, (long)header.RaftTerm, (long)header.RaftLeaderId)
        {
            ForcedEpoch = (long)header.Epoch,
        };

    public static ReadResult FromProto(RangeResponse reply) =>
        new(FromProto(reply.Header), new RangePage(FromProto(reply.Kvs), reply.More, reply.Count));

    public static WriteResult ToWriteResult(IMessage reply) => reply switch
    {
        PutResponse put => ToWriteResult(put, FromProto(put.Header)),
        DeleteRangeResponse delete => ToWriteResult(delete, FromProto(delete.Header)),
        TxnResponse txn => ToWriteResult(txn, FromProto(txn.Header)),
        _ => throw new ArgumentException($"{reply.Descriptor.Name} has no result.", nameof(reply)),
    };

    private static WriteResult ToWriteResult(PutResponse put, ReplyHeader header) =>
        new(header, new PutResult(header.Revision, FromProto(put.PrevKv)));

    private static WriteResult ToWriteResult(DeleteRangeResponse delete, ReplyHeader header) =>
        new(header, new DeleteRangeResult(header.Revision, delete.Deleted, FromProto(delete.PrevKvs)));

    private static WriteResult ToWriteResult(TxnResponse txn, ReplyHeader header) =>
        new(header, new TxnResult(header.Revision, txn.Succeeded, [.. txn.Responses.Select(FromProto)]));

    private static TxnOpResult FromProto(ResponseOp reply) => reply switch
    {
        { ResponseRange: { } range } => new TxnOpResult.Range(FromProto(range.Kvs), range.More, range.Count),
        { ResponseDeleteRange: { } delete } => new TxnOpResult.DeleteRange(delete.Deleted, FromProto(delete.PrevKvs)),
        _ => new TxnOpResult.Put(FromProto(reply.ResponsePut?.PrevKv)),
    };

    private static ImmutableArray<KeyRecord> FromProto(RepeatedField<KeyValue> pairs) => [.. pairs.Select(static pair => FromProto(pair)!)];

    private static KeyRecord? FromProto(KeyValue? pair) => pair is null
        ? null
        : new(pair.Key.Memory, new RecordHeader(pair.CreateRevision, pair.ModRevision, pair.Version) { LeaseId = pair.Lease },
            pair.Value.Memory);

    private static ResponseOp ToResponseOp(TxnOpResult operation)
    {
        switch (operation)
        {
            case TxnOpResult.Range range:
                ResponseOp.Types.Range rangeResponse = new() { More = range.More, Count = range.Count };
                AddKeyValues(rangeResponse.Kvs, range.Records);
                return new ResponseOp { ResponseRange = rangeResponse };
            case TxnOpResult.Put put:
                return new ResponseOp { ResponsePut = new ResponseOp.Types.Put { PrevKv = ToKeyValue(put.Previous) } };
            case TxnOpResult.DeleteRange delete:
                ResponseOp.Types.DeleteRange deleteResponse = new() { Deleted = delete.Deleted };
                AddKeyValues(deleteResponse.PrevKvs, delete.Previous);
                return new ResponseOp { ResponseDeleteRange = deleteResponse };
            default:
                throw new InvalidOperationException($"no reply for {operation.GetType().Name}");
        }
    }

    private static void AddKeyValues(RepeatedField<KeyValue> pairs, ImmutableArray<KeyRecord> records)
    {
        if (records.IsDefaultOrEmpty)
            return;
        pairs.Capacity = records.Length;
        foreach (KeyRecord record in records)
            pairs.Add(ToKeyValue(record));
    }
}
