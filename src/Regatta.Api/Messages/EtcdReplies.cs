using System.Collections.Immutable;
using Google.Protobuf.Collections;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Server;

namespace Regatta.Api.Messages;

/// <summary>
/// Converts the server's results to the replies of etcd's API. For calls forwarded to the leader site, also converts its replies back to
/// results. Keys and values are not copied.
/// </summary>
internal static class EtcdReplies
{
    /// <summary>The etcd version that this API reports. Clients such as Kubernetes use it to decide which features to enable.</summary>
    public const string Version = "3.5.21";

    public static RangeResponse Range(RangePage page, ResponseHeader header)
    {
        RangeResponse reply = new() { Header = header, More = page.More, Count = page.Count };
        Fill(reply.Kvs, page.Records);
        return reply;
    }

    /// <summary>Builds a message of a streamed range other than its last. It has only records.</summary>
    public static RangeResponse Chunk(RangePage page)
    {
        RangeResponse reply = new();
        Fill(reply.Kvs, page.Records);
        return reply;
    }

    public static PutResponse Put(KeyRecord? previous, ResponseHeader header) =>
        new() { Header = header, PrevKv = previous is null ? null : Pair(previous) };

    public static DeleteRangeResponse DeleteRange(TxnOpResult.DeleteRange deleted, ResponseHeader header)
    {
        DeleteRangeResponse reply = new() { Header = header, Deleted = deleted.Deleted };
        Fill(reply.PrevKvs, deleted.Previous);
        return reply;
    }

    public static TxnResponse Txn(TxnResult result, ResponseHeader header)
    {
        TxnResponse reply = new() { Header = header, Succeeded = result.Succeeded };
        // Operations that ran before the transaction's first change report the previous revision. All others report the transaction's own
        // revision.
        long revision = result.Responses.Any(Changes) ? result.Revision - 1 : result.Revision;
        Fill(reply.Responses, result.Responses, ref revision, result.Revision);
        return reply;
    }

    public static KeyValue Pair(KeyRecord record) => new()
    {
        Key = WireBytes.Bytes(record.Key),
        Value = WireBytes.Bytes(record.Value),
        CreateRevision = record.Header.CreateRevision,
        ModRevision = record.Header.ModRevision,
        Version = record.Header.Version,
        Lease = record.Header.Lease,
    };

    public static RangePage Read(RangeResponse reply) => new(Read(reply.Kvs), reply.More, reply.Count);

    public static TxnResult Read(TxnResponse reply) => new(reply.Header.Revision, reply.Succeeded, [.. reply.Responses.Select(Read)]);

    public static KeyRecord? Read(KeyValue? pair) => pair is null
        ? null
        : new(pair.Key.Memory, new RecordHeader(pair.CreateRevision, pair.ModRevision, pair.Version) { Lease = pair.Lease },
            pair.Value.Memory);

    private static ImmutableArray<KeyRecord> Read(RepeatedField<KeyValue> pairs) => [.. pairs.Select(static pair => Read(pair)!)];

    private static TxnOpResult Read(ResponseOp reply) => reply switch
    {
        { ResponseRange: { } range } => new TxnOpResult.Range(Read(range.Kvs), range.More, range.Count),
        { ResponseDeleteRange: { } delete } => new TxnOpResult.DeleteRange(delete.Deleted, Read(delete.PrevKvs)),
        { ResponseTxn: { } inner } => new TxnOpResult.Txn(inner.Succeeded, [.. inner.Responses.Select(Read)]),
        _ => new TxnOpResult.Put(Read(reply.ResponsePut?.PrevKv)),
    };

    private static bool Changes(TxnOpResult response) => response switch
    {
        TxnOpResult.Put => true,
        TxnOpResult.DeleteRange delete => delete.Deleted > 0,
        TxnOpResult.Txn inner => inner.Responses.Any(Changes),
        _ => false,
    };

    private static void Fill(RepeatedField<ResponseOp> replies, ImmutableArray<TxnOpResult> responses, ref long revision, long last)
    {
        replies.Capacity = responses.Length;
        foreach (TxnOpResult response in responses)
        {
            if (response is TxnOpResult.Txn inner)
            {
                TxnResponse reply = new() { Header = new ResponseHeader(), Succeeded = inner.Succeeded };
                Fill(reply.Responses, inner.Responses, ref revision, last);
                replies.Add(new ResponseOp { ResponseTxn = reply });
                continue;
            }

            if (Changes(response))
                revision = last;
            replies.Add(Operation(response, new ResponseHeader { Revision = revision }));
        }
    }

    private static ResponseOp Operation(TxnOpResult response, ResponseHeader header) => response switch
    {
        TxnOpResult.Range range => new ResponseOp { ResponseRange = Range(new RangePage(range.Records, range.More, range.Count), header) },
        TxnOpResult.Put put => new ResponseOp { ResponsePut = Put(put.Previous, header) },
        TxnOpResult.DeleteRange delete => new ResponseOp { ResponseDeleteRange = DeleteRange(delete, header) },
        _ => throw new InvalidOperationException($"Unexpected response type {response.GetType().Name}."),
    };

    private static void Fill(RepeatedField<KeyValue> pairs, ImmutableArray<KeyRecord> records)
    {
        if (records.IsDefaultOrEmpty)
            return;
        pairs.Capacity = records.Length;
        foreach (KeyRecord record in records)
            pairs.Add(Pair(record));
    }
}
