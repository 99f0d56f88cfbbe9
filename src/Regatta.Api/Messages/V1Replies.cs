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

/// <summary>
/// Converts the server's results to the replies of the native API (regatta.v1). For calls forwarded to the leader site, also converts its
/// replies back to results. Keys and values are not copied. No side effects.
/// </summary>
internal static class V1Replies
{
    public static ResponseHeader Header(in ReplyHeader header) => new()
    {
        ShardId = (ulong)header.GroupId,
        ReplicaId = (ulong)header.NodeId,
        Revision = (ulong)header.Revision,
        RaftTerm = (ulong)header.Term,
        RaftLeaderId = (ulong)header.LeaderNodeId,
    };

    [return: NotNullIfNotNull(nameof(record))]
    public static KeyValue? Pair(KeyRecord? record) => record is null ? null : new()
    {
        Key = WireBytes.Bytes(record.Key),
        Value = WireBytes.Bytes(record.Value),
        CreateRevision = record.Header.CreateRevision,
        ModRevision = record.Header.ModRevision,
        Version = record.Header.Version,
        Lease = record.Header.Lease,
    };

    public static RangeResponse Range(RangePage page, in ReplyHeader header)
    {
        RangeResponse reply = new() { Header = Header(header), More = page.More, Count = page.Count };
        Fill(reply.Kvs, page.Records);
        return reply;
    }

    public static DeleteRangeResponse Delete(DeleteRangeResult result, in ReplyHeader header)
    {
        DeleteRangeResponse reply = new() { Header = Header(header), Deleted = result.Deleted };
        Fill(reply.PrevKvs, result.Previous);
        return reply;
    }

    public static TxnResponse Txn(TxnResult result, in ReplyHeader header)
    {
        TxnResponse reply = new() { Header = Header(header), Succeeded = result.Succeeded };
        reply.Responses.Capacity = result.Responses.Length;
        foreach (TxnOpResult operation in result.Responses)
            reply.Responses.Add(Operation(operation));
        return reply;
    }

    public static ReplyHeader Read(ResponseHeader? header) => header is null
        ? default
        : new((long)header.ShardId, (long)header.ReplicaId, (long)header.Revision, (long)header.RaftTerm, (long)header.RaftLeaderId);

    public static ReadResult Read(RangeResponse reply) => new(Read(reply.Header), new RangePage(Read(reply.Kvs), reply.More, reply.Count));

    /// <summary>Converts the reply to a write or a read-only transaction back to a server result.</summary>
    public static WriteResult ReadResultOf(IMessage reply) => reply switch
    {
        PutResponse put when Read(put.Header) is var header => new(header, new PutResult(header.Revision, Read(put.PrevKv))),
        DeleteRangeResponse delete when Read(delete.Header) is var header =>
            new(header, new DeleteRangeResult(header.Revision, delete.Deleted, Read(delete.PrevKvs))),
        TxnResponse txn when Read(txn.Header) is var header =>
            new(header, new TxnResult(header.Revision, txn.Succeeded, [.. txn.Responses.Select(Read)])),
        _ => throw new ArgumentException($"{reply.Descriptor.Name} has no result.", nameof(reply)),
    };

    private static TxnOpResult Read(ResponseOp reply) => reply switch
    {
        { ResponseRange: { } range } => new TxnOpResult.Range(Read(range.Kvs), range.More, range.Count),
        { ResponseDeleteRange: { } delete } => new TxnOpResult.DeleteRange(delete.Deleted, Read(delete.PrevKvs)),
        _ => new TxnOpResult.Put(Read(reply.ResponsePut?.PrevKv)),
    };

    private static ImmutableArray<KeyRecord> Read(RepeatedField<KeyValue> pairs) => [.. pairs.Select(static pair => Read(pair)!)];

    private static KeyRecord? Read(KeyValue? pair) => pair is null
        ? null
        : new(pair.Key.Memory, new RecordHeader(pair.CreateRevision, pair.ModRevision, pair.Version) { Lease = pair.Lease },
            pair.Value.Memory);

    private static ResponseOp Operation(TxnOpResult operation)
    {
        switch (operation)
        {
            case TxnOpResult.Range range:
                ResponseOp.Types.Range ranged = new() { More = range.More, Count = range.Count };
                Fill(ranged.Kvs, range.Records);
                return new ResponseOp { ResponseRange = ranged };
            case TxnOpResult.Put put:
                return new ResponseOp { ResponsePut = new ResponseOp.Types.Put { PrevKv = Pair(put.Previous) } };
            case TxnOpResult.DeleteRange delete:
                ResponseOp.Types.DeleteRange deleted = new() { Deleted = delete.Deleted };
                Fill(deleted.PrevKvs, delete.Previous);
                return new ResponseOp { ResponseDeleteRange = deleted };
            default:
                throw new InvalidOperationException($"no reply for {operation.GetType().Name}");
        }
    }

    private static void Fill(RepeatedField<KeyValue> pairs, ImmutableArray<KeyRecord> records)
    {
        if (records.IsDefaultOrEmpty)
            return;
        pairs.Capacity = records.Length;
        foreach (KeyRecord record in records)
            pairs.Add(Pair(record));
    }
}
