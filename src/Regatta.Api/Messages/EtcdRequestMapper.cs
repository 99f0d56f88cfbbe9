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
/// Expects validated requests. The reverse mappings serve calls forwarded to the leader site. Keys and values are not copied.
/// </summary>
internal static class EtcdRequestMapper
{
    public static TableCommand ToPutCommand(PutRequest request) => CommandForms.Put(ToPutOperation(request));

    public static TxnCommand ToDeleteCommand(DeleteRangeRequest request) => CommandForms.SingleOpTxn(ToDeleteOperation(request));

    public static TxnCommand ToTxn(TxnRequest request) =>
        new([.. request.Compare.Select(ToTxnCompare)], ToTxnOperations(request.Success), ToTxnOperations(request.Failure))
        {
            IsEtcd =
            true
        };

    public static EtcdRangeQuery ToRangeQuery(RangeRequest request) =>
        new(ToKeyRange(request.Key, request.RangeEnd), request.Limit, request.Revision, request.KeysOnly, request.CountOnly)
        {
            MinModRevision = request.MinModRevision,
            MaxModRevision = request.MaxModRevision,
            MinCreateRevision = request.MinCreateRevision,
            MaxCreateRevision = request.MaxCreateRevision,
            Order = (EtcdSortOrder)request.SortOrder,
            SortTarget = (EtcdSortTarget)request.SortTarget,
        };

    public static EtcdCall ToRequest(TableCommand command) => command switch
    {
        PutCommand put => new() { Put = ToRequest(new TxnOp.Put(put.Key, put.Value, put.WantPrevious)).RequestPut },
        TxnCommand txn => new() { Txn = ToRequest(txn) },
        CompactCommand compact => new() { Compact = new() { Revision = compact.Revision } },
        GrantLeaseCommand grant => new() { LeaseGrant = new() { ID = grant.Id, TTL = grant.Ttl }, EndsWithLastKey = grant.EndsWithLastKey },
        RevokeLeaseCommand revoke => new() { LeaseRevoke = new() { ID = revoke.Id } },
        _ => throw new ArgumentException($"No client sends a {command.GetType().Name}.", nameof(command)),
    };

    public static EtcdCall ToRequest(Query query) =>
        query is Query.Sorted sorted
            ? new() { Range = ToRequest(sorted.EtcdRange) }
            : new() { Txn = ToRequest(((Query.Transaction)query).Command) };

    private static TxnRequest ToRequest(TxnCommand txn) =>
        new()
        {
            Compare = { txn.Compares.Select(ToRequest) },
            Success = { txn.Success.Select(ToRequest) },
            Failure = { txn.Failure.Select(ToRequest) },
        };

    private static RangeRequest ToRequest(EtcdRangeQuery selection) => new()
    {
        Key = WireBytes.Wrap(selection.Keys.Start),
        RangeEnd = CommandProtoMapper.RangeEnd(selection.Keys),
        Limit = selection.Limit,
        Revision = selection.Revision,
        KeysOnly = selection.KeysOnly,
        CountOnly = selection.CountOnly,
        MinModRevision = selection.MinModRevision,
        MaxModRevision = selection.MaxModRevision,
        MinCreateRevision = selection.MinCreateRevision,
        MaxCreateRevision = selection.MaxCreateRevision,
        SortOrder = (RangeRequest.Types.SortOrder)selection.Order,
        SortTarget = (RangeRequest.Types.SortTarget)selection.SortTarget,
    };

    private static RequestOp ToRequest(TxnOp operation) => operation switch
    {
        TxnOp.Select select => new() { RequestRange = ToRequest(select.Selection) },
        TxnOp.Put put => new()
        {
            RequestPut = new()
            {
                Key = WireBytes.Wrap(put.Key),
                Value = WireBytes.Wrap(put.Value),
                PrevKv = put.WantPrevious,
                Lease = put.LeaseId,
                IgnoreValue = put.IgnoreValue,
                IgnoreLease = put.IgnoreLease,
            },
        },
        TxnOp.DeleteRange { Keys: var keys } delete => new()
        {
            RequestDeleteRange =
                new() { Key = WireBytes.Wrap(keys.Start), RangeEnd = CommandProtoMapper.RangeEnd(keys), PrevKv = delete.WantPrevious },
        },
        TxnOp.Txn txn => new() { RequestTxn = ToRequest(txn.Command) },
        TxnOp.Range => throw new ArgumentException("Only a transaction of regatta.v1 has such a range.", nameof(operation)),
    };

    private static WireCompare ToRequest(Compare compare)
    {
        WireCompare request = compare.Target switch
        {
            CompareTarget.Version => new() { Target = WireTarget.Version, Version = compare.Number },
            CompareTarget.CreateRevision => new() { Target = WireTarget.Create, CreateRevision = compare.Number },
            CompareTarget.ModRevision => new() { Target = WireTarget.Mod, ModRevision = compare.Number },
            CompareTarget.Lease => new() { Target = WireTarget.Lease, Lease = compare.Number },
            _ => new() { Target = WireTarget.Value, Value = WireBytes.Wrap(compare.Value) },
        };
        (request.Key, request.RangeEnd) = (WireBytes.Wrap(compare.Keys.Start), CommandProtoMapper.RangeEnd(compare.Keys));
        request.Result = (WireCompare.Types.CompareResult)compare.Operator;
        return request;
    }

    private static ImmutableArray<TxnOp> ToTxnOperations(RepeatedField<RequestOp> operations) => [.. operations.Select(ToTxnOperation)];

    private static TxnOp ToTxnOperation(RequestOp operation) => operation.RequestCase switch
    {
        RequestOp.RequestOneofCase.RequestRange => new TxnOp.Select(ToRangeQuery(operation.RequestRange)),
        RequestOp.RequestOneofCase.RequestPut => ToPutOperation(operation.RequestPut),
        RequestOp.RequestOneofCase.RequestDeleteRange => ToDeleteOperation(operation.RequestDeleteRange),
        RequestOp.RequestOneofCase.RequestTxn => new TxnOp.Txn(ToTxn(operation.RequestTxn)),
        _ => throw ServerError.Invalid("an operation of the transaction is empty").ToException(),
    };

    private static TxnOp.Put ToPutOperation(PutRequest put) =>
        new(put.Key.Memory, put.Value.Memory, put.PrevKv)
        {
            IgnoreValue = put.IgnoreValue,
            IgnoreLease = put.IgnoreLease,
            LeaseId = put.Lease,
        };

    private static TxnOp.DeleteRange ToDeleteOperation(DeleteRangeRequest delete) =>
        new(ToKeyRange(delete.Key, delete.RangeEnd), delete.PrevKv, WantCount: true);

    private static Compare ToTxnCompare(WireCompare compare)
    {
        KeyRange keys = ToKeyRange(compare.Key, compare.RangeEnd);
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

    private static KeyRange ToKeyRange(ByteString key, ByteString rangeEnd) => KeyRange.FromWire(key.Memory, rangeEnd.Memory);
}
