using Google.Protobuf;
using Google.Protobuf.Collections;
using Regatta.Core;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.V1;

namespace Regatta.Api.Messages;

/// <summary>
/// Keeps the replies of regatta.v1 within <c>limits.page-bytes</c>. A client cannot receive a larger one, and would not even learn whether
/// its write was applied. Reads are cut first, because <c>more</c> says so. Then previous values are omitted.
/// </summary>
/// <remarks>
/// A write whose previous values exceed a page is refused before it is proposed. But other writes can enlarge those values meanwhile.
/// </remarks>
internal static class V1ReplyLimit
{
    public static TxnResponse Fit(TxnResponse reply, TxnRequest request, long maxBytes)
    {
        long excess = reply.CalculateSize() - maxBytes;
        RepeatedField<RequestOp> operations = reply.Succeeded ? request.Success : request.Failure;
        for (int i = reply.Responses.Count - 1; i >= 0 && excess > 0; i--)
        {
            if (reply.Responses[i].ResponseRange is { } range)
                excess -= Cut(range, isSingleKey: operations[i].RequestRange.RangeEnd.IsEmpty, excess);
        }

        if (excess > 0)
            OmitValues(reply.Responses.SelectMany(GetPreviousValues), excess);
        return reply;
    }

    public static DeleteRangeResponse Fit(DeleteRangeResponse reply, long maxBytes)
    {
        if (reply.PrevKvs.Count > 0)
            OmitValues(reply.PrevKvs, reply.CalculateSize() - maxBytes);
        return reply;
    }

    /// <summary>An event that is this large has a message to itself.</summary>
    public static WatchEvent Fit(WatchEvent change, long maxBytes)
    {
        if (change.PrevKv is { } previous && SizeOf(change.Kv) + SizeOf(previous) > maxBytes)
            OmitValue(previous);
        return change;

        static long SizeOf(KeyValue pair) => (long)pair.Key.Length + pair.Value.Length + PageSize.RecordOverheadBytes;
    }

    /// <returns>The bytes saved.</returns>
    private static long Cut(ResponseOp.Types.Range range, bool isSingleKey, long excess)
    {
        long saved = 0;
        while (saved < excess && range.Kvs.Count > 0)
        {
            // The pair's tag and length pay for the field `more`.
            saved += range.Kvs[^1].CalculateSize();
            range.Kvs.RemoveAt(range.Kvs.Count - 1);
            range.More = true;
            range.Count = isSingleKey ? 1 : range.Kvs.Count;
        }

        return saved;
    }

    private static IEnumerable<KeyValue> GetPreviousValues(ResponseOp response) => response switch
    {
        { ResponsePut.PrevKv: { } previous } => [previous],
        { ResponseDeleteRange: { } delete } => delete.PrevKvs,
        _ => [],
    };

    private static void OmitValues(IEnumerable<KeyValue> previous, long excess)
    {
        if (excess <= 0)
            return;
        foreach (KeyValue pair in previous.OrderByDescending(static pair => pair.Value.Length))
        {
            int size = pair.CalculateSize();
            OmitValue(pair);
            excess -= size - pair.CalculateSize();
            if (excess <= 0)
                return;
        }
    }

    // Version 0 tells clients that do not know value_omitted that the value is missing.
    private static void OmitValue(KeyValue pair) =>
        (pair.Value, pair.CreateRevision, pair.Version, pair.Lease, pair.ValueOmitted) = (ByteString.Empty, 0, 0, 0, true);
}
