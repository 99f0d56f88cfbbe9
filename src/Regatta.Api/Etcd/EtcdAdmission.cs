using Google.Protobuf;
using Google.Protobuf.Collections;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Server;

namespace Regatta.Api.Etcd;

/// <summary>Validates the requests of etcd's clients with the same checks as etcd, in the same order.</summary>
internal static class EtcdAdmission
{
    private static readonly ServerError KeyIsEmpty = new(ErrorKind.KeyMissing, "key must be set");
    private static readonly ServerError KeyNotFound = new(ErrorKind.KeyNotFound, "an operation of the transaction is empty");
    private static readonly ServerError TooManyOperations = new(ErrorKind.TooManyOperations, "the transaction exceeds etcd.max-txn-ops");
    private static readonly ServerError ValueProvided = ServerError.Invalid("etcdserver: value is provided");
    private static readonly ServerError LeaseProvided = ServerError.Invalid("etcdserver: lease is provided");
    private static readonly ServerError DuplicateKey = ServerError.Invalid("etcdserver: duplicate key given in txn request");
    private static readonly ServerError InvalidSortOption = ServerError.Invalid("etcdserver: invalid sort option");

    public static ServerError? Check(RangeRequest request) => request switch
    {
        { Key.IsEmpty: true } => KeyIsEmpty,
        { SortOrder: < 0 or > RangeRequest.Types.SortOrder.Descend } or { SortTarget: < 0 or > RangeRequest.Types.SortTarget.Value } =>
            InvalidSortOption,
        _ => null,
    };

    public static ServerError? Check(PutRequest request) => request switch
    {
        { Key.IsEmpty: true } => KeyIsEmpty,
        { IgnoreValue: true, Value.IsEmpty: false } => ValueProvided,
        { IgnoreLease: true, Lease: not 0 } => LeaseProvided,
        _ => null,
    };

    public static ServerError? Check(DeleteRangeRequest request) => request.Key.IsEmpty ? KeyIsEmpty : null;

    /// <summary>Validates a transaction. Returns the first error, or null if the transaction is valid.</summary>
    /// <param name="most">
    /// The maximum length of each of the compare, success and failure lists. A nested transaction's limit is its parent's limit minus the
    /// length of the parent's longest list.
    /// </param>
    public static ServerError? Check(TxnRequest request, int most) => CheckOperations(request, most) ?? Written.Check(request);

    private static ServerError? CheckOperations(TxnRequest request, int most)
    {
        int used = Math.Max(request.Compare.Count, Math.Max(request.Success.Count, request.Failure.Count));
        if (used > most)
            return TooManyOperations;
        if (request.Compare.Any(static compare => compare.Key.IsEmpty))
            return KeyIsEmpty;
        return request.Success.Concat(request.Failure).Select(operation => Check(operation, most - used))
            .FirstOrDefault(static wrong => wrong is not null);
    }

    private static ServerError? Check(RequestOp operation, int most) => operation.RequestCase switch
    {
        RequestOp.RequestOneofCase.RequestRange => Check(operation.RequestRange),
        RequestOp.RequestOneofCase.RequestPut => Check(operation.RequestPut),
        RequestOp.RequestOneofCase.RequestDeleteRange => Check(operation.RequestDeleteRange),
        RequestOp.RequestOneofCase.RequestTxn => CheckOperations(operation.RequestTxn, most),
        _ => KeyNotFound,
    };

    /// <summary>
    /// The keys that one branch of a transaction puts and deletes. Detects a key that is put twice, or both put and deleted.
    /// </summary>
    private sealed class Written
    {
        private readonly HashSet<ByteString> _puts = [];
        private readonly List<KeyRange> _deletes = [];

        public static ServerError? Check(TxnRequest request) =>
            new Written().Add(request.Success) && new Written().Add(request.Failure) ? null : DuplicateKey;

        private bool Add(RepeatedField<RequestOp> operations)
        {
            foreach (RequestOp operation in operations)
            {
                // Like etcd, this check ignores an open-ended delete (range_end is one zero byte) by treating it as an empty interval.
                if (operation.RequestDeleteRange is { } delete)
                    _deletes.Add(delete.RangeEnd.IsEmpty
                        ? KeyRange.Single(delete.Key.Memory)
                        : KeyRange.Interval(delete.Key.Memory, delete.RangeEnd.Memory));
            }

            return operations.All(operation => operation.RequestTxn is not { } inner || Add(inner))
                && operations.All(operation => operation.RequestPut is not { } put || Add(put.Key));
        }

        /// <summary>
        /// Adds the keys of a nested transaction. Only one of its branches runs, so both are allowed to put the same key.
        /// </summary>
        private bool Add(TxnRequest inner)
        {
            Written success = new(), failure = new();
            if (!success.Add(inner.Success) || !failure.Add(inner.Failure))
                return false;
            if (!success._puts.Union(failure._puts).All(Add))
                return false;
            _deletes.AddRange(success._deletes);
            _deletes.AddRange(failure._deletes);
            return true;
        }

        private bool Add(ByteString key) => !_deletes.Exists(range => range.Contains(key.Span)) && _puts.Add(key);
    }
}
