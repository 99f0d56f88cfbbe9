using System.Collections.Immutable;
using Google.Protobuf;
using Google.Protobuf.Collections;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Replication;
using Regatta.Server;
using Regatta.Server.Calls;
using Compare = Regatta.Core.Compare;
using EtcdCall = Regatta.Protocol.V1Ext.EtcdCall;
using WireCompare = Regatta.Protocol.Etcd.Compare;
using WireTarget = Regatta.Protocol.Etcd.Compare.Types.CompareTarget;

namespace Regatta.Api.Messages;

/// <summary>
/// Converts validated requests of etcd's API to the server's commands (writes) and queries (reads), and converts these back to requests
/// when they are forwarded to the leader site. Keys and values are not copied. No side effects.
/// </summary>
internal static class EtcdRequests
{
    public static TableCommand Put(PutRequest request) => Commands.Put(PutOperation(request));

    public static TxnCommand DeleteRange(DeleteRangeRequest request) => Commands.Alone(DeleteOperation(request));

    public static TxnCommand Txn(TxnRequest request) =>
        new([.. request.Compare.Select(Compare)], Operations(request.Success), Operations(request.Failure)) { IsEtcd = true };

    public static Selection Select(RangeRequest request) =>
        new(Keys(request.Key, request.RangeEnd), request.Limit, request.Revision, request.KeysOnly, request.CountOnly)
        {
            MinModRevision = request.MinModRevision,
            MaxModRevision = request.MaxModRevision,
            MinCreateRevision = request.MinCreateRevision,
            MaxCreateRevision = request.MaxCreateRevision,
            Order = (SelectionOrder)request.SortOrder,
            Target = (SelectionTarget)request.SortTarget,
        };

    public static EtcdCall Request(TableCommand command) => command switch
    {
        PutCommand put => new() { Put = Request(new TxnOp.Put(put.Key, put.Value, put.WantPrevious)).RequestPut },
        TxnCommand txn => new() { Txn = Request(txn) },
        CompactCommand compact => new() { Compact = new() { Revision = compact.Revision } },
        GrantLeaseCommand grant => new() { LeaseGrant = new() { ID = grant.Id, TTL = grant.Ttl } },
        RevokeLeaseCommand revoke => new() { LeaseRevoke = new() { ID = revoke.Id } },
        _ => throw new ArgumentException($"No client sends a {command.GetType().Name}.", nameof(command)),
    };

    /// <summary>Converts a query to a linearizable etcd read request.</summary>
    public static EtcdCall Request(Query query) =>
        query is Query.Sorted sorted
            ? new() { Range = Request(sorted.Selection) }
            : new() { Txn = Request(((Query.Transaction)query).Command) };

    private static TxnRequest Request(TxnCommand txn) =>
        new()
        {
            Compare = { txn.Compares.Select(Request) },
            Success = { txn.Success.Select(Request) },
            Failure = { txn.Failure.Select(Request) },
        };

    private static RangeRequest Request(Selection selection) => new()
    {
        Key = WireBytes.Bytes(selection.Keys.Start),
        RangeEnd = CommandMessages.End(selection.Keys),
        Limit = selection.Limit,
        Revision = selection.Revision,
        KeysOnly = selection.KeysOnly,
        CountOnly = selection.CountOnly,
        MinModRevision = selection.MinModRevision,
        MaxModRevision = selection.MaxModRevision,
        MinCreateRevision = selection.MinCreateRevision,
        MaxCreateRevision = selection.MaxCreateRevision,
        SortOrder = (RangeRequest.Types.SortOrder)selection.Order,
        SortTarget = (RangeRequest.Types.SortTarget)selection.Target,
    };

    private static RequestOp Request(TxnOp operation) => operation switch
    {
        TxnOp.Select select => new() { RequestRange = Request(select.Selection) },
        TxnOp.Put put => new()
        {
            RequestPut = new()
            {
                Key = WireBytes.Bytes(put.Key),
                Value = WireBytes.Bytes(put.Value),
                PrevKv = put.WantPrevious,
                Lease = put.Lease,
                IgnoreValue = put.KeepsValue,
                IgnoreLease = put.KeepsLease,
            },
        },
        TxnOp.DeleteRange { Keys: var keys } delete => new()
        {
            RequestDeleteRange =
                new() { Key = WireBytes.Bytes(keys.Start), RangeEnd = CommandMessages.End(keys), PrevKv = delete.WantPrevious },
        },
        _ => new() { RequestTxn = Request(((TxnOp.Txn)operation).Command) },
    };

    private static WireCompare Request(Compare compare)
    {
        WireCompare request = compare.Target switch
        {
            CompareTarget.Version => new() { Target = WireTarget.Version, Version = compare.Number },
            CompareTarget.CreateRevision => new() { Target = WireTarget.Create, CreateRevision = compare.Number },
            CompareTarget.ModRevision => new() { Target = WireTarget.Mod, ModRevision = compare.Number },
            CompareTarget.Lease => new() { Target = WireTarget.Lease, Lease = compare.Number },
            _ => new() { Target = WireTarget.Value, Value = WireBytes.Bytes(compare.Value) },
        };
        (request.Key, request.RangeEnd) = (WireBytes.Bytes(compare.Keys.Start), CommandMessages.End(compare.Keys));
        request.Result = (WireCompare.Types.CompareResult)compare.Operator;
        return request;
    }

    private static ImmutableArray<TxnOp> Operations(RepeatedField<RequestOp> operations) => [.. operations.Select(Operation)];

    private static TxnOp Operation(RequestOp operation) => operation.RequestCase switch
    {
        RequestOp.RequestOneofCase.RequestRange => new TxnOp.Select(Select(operation.RequestRange)),
        RequestOp.RequestOneofCase.RequestPut => PutOperation(operation.RequestPut),
        RequestOp.RequestOneofCase.RequestDeleteRange => DeleteOperation(operation.RequestDeleteRange),
        RequestOp.RequestOneofCase.RequestTxn => new TxnOp.Txn(Txn(operation.RequestTxn)),
        _ => throw ServerError.Invalid("an operation of the transaction is empty").ToException(),
    };

    private static TxnOp.Put PutOperation(PutRequest put) =>
        new(put.Key.Memory, put.Value.Memory, put.PrevKv) { KeepsValue = put.IgnoreValue, KeepsLease = put.IgnoreLease, Lease = put.Lease };

    private static TxnOp.DeleteRange DeleteOperation(DeleteRangeRequest delete) =>
        new(Keys(delete.Key, delete.RangeEnd), delete.PrevKv, WantCount: true);

    private static Compare Compare(WireCompare compare)
    {
        KeyRange keys = Keys(compare.Key, compare.RangeEnd);
        CompareOperator relation = (CompareOperator)compare.Result;
        return compare.Target switch
        {
            WireTarget.Version => new(keys, relation, CompareTarget.Version, default, compare.Version),
            WireTarget.Create => new(keys, relation, CompareTarget.CreateRevision, default, compare.CreateRevision),
            WireTarget.Mod => new(keys, relation, CompareTarget.ModRevision, default, compare.ModRevision),
            WireTarget.Lease => new(keys, relation, CompareTarget.Lease, default, compare.Lease),
            _ => new(keys, relation, CompareTarget.Value, compare.Value.Memory, 0),
        };
    }

    private static KeyRange Keys(ByteString key, ByteString rangeEnd) => KeyRange.FromWire(key.Memory, rangeEnd.Memory);
}
