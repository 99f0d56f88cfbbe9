using System.Collections.Immutable;
using Google.Protobuf;
using Google.Protobuf.Collections;
using Regatta.Core;
using Regatta.Protocol.V1;
using Regatta.Replication;
using Regatta.Server;
using Regatta.Server.Calls;
using RequestOp = Regatta.Protocol.Mvcc.RequestOp;
using WireCompare = Regatta.Protocol.Mvcc.Compare;
using WireResult = Regatta.Protocol.Mvcc.Compare.Types.CompareResult;
using WireTarget = Regatta.Protocol.Mvcc.Compare.Types.CompareTarget;

namespace Regatta.Api.Messages;

/// <summary>
/// Rejects requests that cannot be converted. The reverse mappings serve calls forwarded to the leader site. Keys and values are not
/// copied.
/// </summary>
internal static class V1RequestMapper
{
    /// <summary>
    /// Whether both branches of the transaction contain only reads. An operation with no request set counts as a write here, and is
    /// rejected later.
    /// </summary>
    public static bool IsReadOnly(TxnRequest request) =>
        request.Success.Concat(request.Failure).All(static operation => operation.RequestRange is not null);

    public static Query.Paged ToQuery(RangeRequest request)
    {
        if (request.MinModRevision < 0 || request.MaxModRevision < 0 || request.MinCreateRevision < 0 || request.MaxCreateRevision < 0)
            throw InvalidArgumentError(
                "min_mod_revision, max_mod_revision, min_create_revision and max_create_revision must not be negative; 0 means no bound");
        RangeQuery range = new(
            KeyRange.FromWire(request.Key.Memory, request.RangeEnd.Memory), request.Limit, request.KeysOnly, request.CountOnly,
            request.MinModRevision, request.MaxModRevision, request.MinCreateRevision, request.MaxCreateRevision);
        if (request.Revision > long.MaxValue)
            throw InvalidArgumentError("revision must be at most 2^63-1");
        return new Query.Paged(range, (long)request.Revision);
    }

    public static FreshnessRequirement GetReadConsistency(RangeRequest request)
    {
        if (request is { Linearizable: true, Consistency: Consistency.Local })
            return GetLinearizableConsistency(request.MinRevision, request.MaxStalenessMs);
        return GetReadConsistency(request.Consistency, request.MinRevision, request.MaxStalenessMs);
    }

    public static FreshnessRequirement GetReadConsistency(TxnRequest request)
    {
        if (request.HasConsistency)
            return GetReadConsistency(request.Consistency, request.MinRevision, maxStalenessMs: 0);
        return GetLinearizableConsistency(request.MinRevision, maxStalenessMs: 0);
    }

    public static TxnCommand ToCommand(TxnRequest request) =>
        new(
        [
            .. request.Compare.Select(ToTxnCompare),
        ], ToTxnOperations(request.Success, "success"), ToTxnOperations(request.Failure, "failure"));

    /// <summary>
    /// Builds the request for a global read (linearizable across sites). Also sets <c>linearizable</c>, because Go Regatta does not know
    /// the field <c>consistency</c>.
    /// </summary>
    public static RangeRequest ToRequest(ByteString table, Query.Paged query, long minRevision) => new()
    {
        Table = table,
        Key = WireBytes.Wrap(query.Range.Keys.Start),
        RangeEnd = CommandProtoMapper.RangeEnd(query.Range.Keys),
        Limit = query.Range.Limit,
        KeysOnly = query.Range.KeysOnly,
        CountOnly = query.Range.CountOnly,
        MinModRevision = query.Range.MinModRevision,
        MaxModRevision = query.Range.MaxModRevision,
        MinCreateRevision = query.Range.MinCreateRevision,
        MaxCreateRevision = query.Range.MaxCreateRevision,
        Revision = (ulong)query.AtRevision,
        MinRevision = (ulong)minRevision,
        Consistency = Consistency.Global,
        Linearizable = true,
    };

    public static PutRequest ToRequest(ByteString table, PutCommand put) =>
        new() { Table = table, Key = WireBytes.Wrap(put.Key), Value = WireBytes.Wrap(put.Value), PrevKv = put.WantPrevious };

    public static DeleteRangeRequest ToRequest(ByteString table, DeleteRangeCommand delete) => new()
    {
        Table = table,
        Key = WireBytes.Wrap(delete.Range.Start),
        RangeEnd = CommandProtoMapper.RangeEnd(delete.Range),
        PrevKv = delete.WantPrevious,
        Count = delete.WantCount,
    };

    public static TxnRequest ToRequest(ByteString table, TxnCommand txn) => new()
    {
        Table = table,
        Compare = { txn.Compares.Select(ToRequest) },
        Success = { txn.Success.Select(ToRequest) },
        Failure = { txn.Failure.Select(ToRequest) },
    };

    private static ServerException InvalidArgumentError(string message) => ServerError.Invalid(message).ToException();

    private static FreshnessRequirement GetLinearizableConsistency(ulong minRevision, ulong maxStalenessMs) =>
        GetReadConsistency(Consistency.Site, minRevision, maxStalenessMs) with { IsGlobalUnderGoRegatta = true };

    private static FreshnessRequirement GetReadConsistency(Consistency consistency, ulong minRevision, ulong maxStalenessMs)
    {
        if (consistency is < Consistency.Local or > Consistency.Global)
            throw InvalidArgumentError("consistency must be LOCAL (0), SITE (1) or GLOBAL (2)");
        if (minRevision > long.MaxValue)
            throw InvalidArgumentError("min_revision must be at most 2^63-1");
        return new((ReadConsistency)consistency, (long)minRevision, maxStalenessMs);
    }

    private static Compare ToTxnCompare(WireCompare compare, int position)
    {
        if (compare.Result is < WireResult.Equal or > WireResult.NotEqual)
            throw InvalidArgumentError(
                $"compare[{position}].result has the unknown value {(int)compare.Result}; it must be EQUAL, GREATER, LESS or NOT_EQUAL");
        if (!Enum.IsDefined(compare.Target))
            throw InvalidArgumentError(
                $"compare[{position}].target has the unknown value {(int)compare.Target}; it must be VALUE, VERSION, CREATE, MOD or COUNT");
        bool isConsistent = compare.TargetUnionCase switch
        {
            WireCompare.TargetUnionOneofCase.None => true,
            WireCompare.TargetUnionOneofCase.Value => compare.Target == WireTarget.Value,
            WireCompare.TargetUnionOneofCase.Version => compare.Target == WireTarget.Version,
            WireCompare.TargetUnionOneofCase.CreateRevision => compare.Target == WireTarget.Create,
            WireCompare.TargetUnionOneofCase.Count => compare.Target == WireTarget.Count,
            _ => compare.Target == WireTarget.Mod,
        };
        if (!isConsistent)
            throw InvalidArgumentError($"compare[{position}]: target and target_union must name the same property");
        return TxnProtoReader.ReadCompare(compare);
    }

    private static ImmutableArray<TxnOp> ToTxnOperations(RepeatedField<RequestOp> operations, string branch) =>
        [.. operations.Select((operation, i) => ToTxnOperation(operation, branch, i))];

    private static TxnOp ToTxnOperation(RequestOp operation, string branch, int index)
    {
        if (operation.RequestPut is { Lease: not 0 } or { LeaseTtl: not 0 })
        {
            throw InvalidArgumentError(
                $"{branch}[{index}] has a lease, which this API does not support in a transaction; "
                    + "use Put, or a transaction of the etcd API");
        }

        return TxnProtoReader.ReadOperation(operation) ?? throw InvalidArgumentError(
            $"{branch}[{index}] holds no operation; it must hold request_range, request_put or request_delete_range");
    }

    private static WireCompare ToRequest(Compare compare)
    {
        WireCompare request = compare.Target switch
        {
            CompareTarget.Value => new() { Target = WireTarget.Value, Value = WireBytes.Wrap(compare.Value) },
            CompareTarget.Version => new() { Target = WireTarget.Version, Version = compare.Number },
            CompareTarget.CreateRevision => new() { Target = WireTarget.Create, CreateRevision = compare.Number },
            CompareTarget.ModRevision => new() { Target = WireTarget.Mod, ModRevision = compare.Number },
            CompareTarget.Count => new() { Target = WireTarget.Count, Count = compare.Number },
            _ => new() { Target = WireTarget.Value },
        };
        (request.Key, request.RangeEnd) = (WireBytes.Wrap(compare.Keys.Start), CommandProtoMapper.RangeEnd(compare.Keys));
        request.Result = (WireResult)compare.Operator;
        return request;
    }

    private static RequestOp ToRequest(TxnOp operation)
    {
        (ByteString key, ByteString end) = (WireBytes.Wrap(operation.Keys().Start), CommandProtoMapper.RangeEnd(operation.Keys()));
        return operation switch
        {
            TxnOp.Put put => new() { RequestPut = new() { Key = key, Value = WireBytes.Wrap(put.Value), PrevKv = put.WantPrevious } },
            TxnOp.DeleteRange delete =>
                new() { RequestDeleteRange = new() { Key = key, RangeEnd = end, PrevKv = delete.WantPrevious, Count = delete.WantCount } },
            TxnOp.Range range => new()
            {
                RequestRange =
                    new() { Key = key, RangeEnd = end, Limit = range.Limit, KeysOnly = range.KeysOnly, CountOnly = range.CountOnly },
            },
            _ => throw new ArgumentException($"regatta.v1 has no {operation.GetType().Name}.", nameof(operation)),
        };
    }
}
