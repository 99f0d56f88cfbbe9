using System.Collections.Immutable;
using Google.Protobuf.Collections;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Server;

namespace Regatta.Api.Messages;

/// <summary>The reverse mappings serve calls forwarded to the leader site. Keys and values are not copied.</summary>
internal static class EtcdResponseMapper
{
    /// <summary>
    /// The etcd version that this API reports. Kubernetes uses it to decide which features to enable, and kubeadm refuses an older one.
    /// </summary>
    public const string ReportedEtcdVersion = "3.5.24";

    public static RangeResponse ToRangeResponse(RangePage page, ResponseHeader header)
    {
        RangeResponse reply = new() { Header = header, More = page.More, Count = page.Count };
        AddKeyValues(reply.Kvs, page.Records);
        return reply;
    }

    /// <summary>Builds a message of a streamed range other than its last. It has only records.</summary>
    public static RangeResponse ToRangeStreamChunk(RangePage page)
    {
        RangeResponse reply = new();
        AddKeyValues(reply.Kvs, page.Records);
        return reply;
    }

    public static PutResponse ToPutResponse(KeyRecord? previous, ResponseHeader header) =>
        new() { Header = header, PrevKv = previous is null ? null : ToKeyValue(previous) };

    public static DeleteRangeResponse ToDeleteRangeResponse(TxnOpResult.DeleteRange deleted, ResponseHeader header)
    {
        DeleteRangeResponse reply = new() { Header = header, Deleted = deleted.Deleted };
        AddKeyValues(reply.PrevKvs, deleted.Previous);
        return reply;
    }

    public static TxnResponse ToTxnResponse(TxnResult result, ResponseHeader header)
    {
        TxnResponse reply = new() { Header = header, Succeeded = result.Succeeded };
        // Operations that ran before the transaction's first change report the previous revision. All others report the transaction's own
        // revision.
        long revision = result.Responses.Any(HasChanges) ? result.Revision - 1 : result.Revision;
        AddResponseOps(reply.Responses, result.Responses, ref revision, result.Revision);
        return reply;
    }

    public static KeyValue ToKeyValue(KeyRecord record) => new()
    {
        Key = WireBytes.Wrap(record.Key),
        Value = WireBytes.Wrap(record.Value),
        CreateRevision = record.Header.CreateRevision,
        ModRevision = record.Header.ModRevision,
        Version = record.Header.Version,
        Lease = record.Header.LeaseId,
    };

    public static RangePage FromProto(RangeResponse reply) => new(FromProto(reply.Kvs), reply.More, reply.Count);

    public static TxnResult FromProto(TxnResponse reply) =>
        new(reply.Header.Revision, reply.Succeeded, [.. reply.Responses.Select(FromProto)]);

    public static KeyRecord? FromProto(KeyValue? pair) => pair is null
        ? null
        : new(pair.Key.Memory, new RecordHeader(pair.CreateRevision, pair.ModRevision, pair.Version) { LeaseId = pair.Lease },
            pair.Value.Memory);

    private static ImmutableArray<KeyRecord> FromProto(RepeatedField<KeyValue> pairs) => [.. pairs.Select(static pair => FromProto(pair)!)];

    private static TxnOpResult FromProto(ResponseOp reply) => reply switch
    {
        { ResponseRange: { } range } => new TxnOpResult.Range(FromProto(range.Kvs), range.More, range.Count),
        { ResponseDeleteRange: { } delete } => new TxnOpResult.DeleteRange(delete.Deleted, FromProto(delete.PrevKvs)),
        { ResponseTxn: { } inner } => new TxnOpResult.Txn(inner.Succeeded, [.. inner.Responses.Select(FromProto)]),
        _ => new TxnOpResult.Put(FromProto(reply.ResponsePut?.PrevKv)),
    };

    private static bool HasChanges(TxnOpResult response) => response switch
    {
        TxnOpResult.Put => true,
        TxnOpResult.DeleteRange delete => delete.Deleted > 0,
        TxnOpResult.Txn inner => inner.Responses.Any(HasChanges),
        _ => false,
    };

    private static void AddResponseOps(
        RepeatedField<ResponseOp> replies, ImmutableArray<TxnOpResult> responses, ref long revision, long txnRevision)
    {
        replies.Capacity = responses.Length;
        foreach (TxnOpResult response in responses)
        {
            if (response is TxnOpResult.Txn inner)
            {
                TxnResponse reply = new() { Header = new ResponseHeader(), Succeeded = inner.Succeeded };
                AddResponseOps(reply.Responses, inner.Responses, ref revision, txnRevision);
                replies.Add(new ResponseOp { ResponseTxn = reply });
                continue;
            }

            if (HasChanges(response))
                revision = txnRevision;
            replies.Add(ToResponseOp(response, new ResponseHeader { Revision = revision }));
        }
    }

    private static ResponseOp ToResponseOp(TxnOpResult response, ResponseHeader header) => response switch
    {
        TxnOpResult.Range range =>
            new ResponseOp { ResponseRange = ToRangeResponse(new RangePage(range.Records, range.More, range.Count), header) },
        TxnOpResult.Put put => new ResponseOp { ResponsePut = ToPutResponse(put.Previous, header) },
        TxnOpResult.DeleteRange delete => new ResponseOp { ResponseDeleteRange = ToDeleteRangeResponse(delete, header) },
        _ => throw new InvalidOperationException($"Unexpected response type {response.GetType().Name}."),
    };

    private static void AddKeyValues(RepeatedField<KeyValue> pairs, ImmutableArray<KeyRecord> records)
    {
        if (records.IsDefaultOrEmpty)
            return;
        pairs.Capacity = records.Length;
        foreach (KeyRecord record in records)
            pairs.Add(ToKeyValue(record));
    }
}
