using Google.Protobuf;
using Google.Protobuf.Collections;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Server;

namespace Regatta.Api.Etcd;

/// <summary>Validates the requests of etcd's clients with the same checks as etcd, in the same order.</summary>
internal static class EtcdRequestValidator
{
    private static readonly ServerError KeyIsEmpty = new(ErrorKind.KeyMissing, "key must be set");
    private static readonly ServerError KeyNotFound = new(ErrorKind.KeyNotFound, "an operation of the transaction is empty");
    private static readonly ServerError TooManyOperations = new(ErrorKind.TooManyOperations, "the transaction exceeds etcd.max-txn-ops");
    private static readonly ServerError ValueWithIgnoreValueError = ServerError.Invalid("etcdserver: value is provided");
    private static readonly ServerError LeaseWithIgnoreLeaseError = ServerError.Invalid("etcdserver: lease is provided");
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
        { IgnoreValue: true, Value.IsEmpty: false } => ValueWithIgnoreValueError,
        { IgnoreLease: true, Lease: not 0 } => LeaseWithIgnoreLeaseError,
        _ => null,
    };

    public static ServerError? Check(DeleteRangeRequest request) => request.Key.IsEmpty ? KeyIsEmpty : null;

    /// <summary>Returns the first error, or null if the transaction is valid.</summary>
    /// <param name="maxOperations">
    /// The maximum length of each of the compare, success and failure lists. A nested transaction's limit is its parent's limit minus the
    /// length of the parent's longest list.
    /// </param>
    public static ServerError? Check(TxnRequest request, int maxOperations) =>
        CheckOperations(request, maxOperations) ?? TxnDuplicateKeyDetector.Check(request);

    private static ServerError? CheckOperations(TxnRequest request, int maxOperations)
    {
        int operationCount = Math.Max(request.Compare.Count, Math.Max(request.Success.Count, request.Failure.Count));
        if (operationCount > maxOperations)
            return TooManyOperations;
        if (request.Compare.Any(static compare => compare.Key.IsEmpty))
            return KeyIsEmpty;
        return request.Success.Concat(request.Failure).Select(operation => Check(operation, maxOperations - operationCount))
            .FirstOrDefault(static error => error is not null);
    }

    private static ServerError? Check(RequestOp operation, int maxOperations) => operation.RequestCase switch
    {
        RequestOp.RequestOneofCase.RequestRange => Check(operation.RequestRange),
        RequestOp.RequestOneofCase.RequestPut => Check(operation.RequestPut),
        RequestOp.RequestOneofCase.RequestDeleteRange => Check(operation.RequestDeleteRange),
        RequestOp.RequestOneofCase.RequestTxn => CheckOperations(operation.RequestTxn, maxOperations),
        _ => KeyNotFound,
    };

    /// <summary>
    /// The keys that one branch of a transaction puts and deletes. Detects a key that is put twice, or both put and deleted.
    /// </summary>
    private sealed class TxnDuplicateKeyDetector
    {
        private readonly HashSet<ByteString> _putKeys = [];
        private readonly List<KeyRange> _deletedRanges = [];

        public static ServerError? Check(TxnRequest request)
        {
            if (new TxnDuplicateKeyDetector().TryAddWrites(request.Success) && new TxnDuplicateKeyDetector().TryAddWrites(request.Failure))
                return null;
            return DuplicateKey;
        }

        private bool TryAddWrites(RepeatedField<RequestOp> operations)
        {
            foreach (RequestOp operation in operations)
            {
                // Like etcd, this check ignores an open-ended delete (range_end is one zero byte) by treating it as an empty interval.
                if (operation.RequestDeleteRange is { } delete)
                    _deletedRanges.Add(delete.RangeEnd.IsEmpty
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
            TxnDuplicateKeyDetector success = new(), failure = new();
            if (!success.TryAddWrites(inner.Success) || !failure.TryAddWrites(inner.Failure))
                return false;
            if (!success._putKeys.Union(failure._putKeys).All(Add))
                return false;
            _deletedRanges.AddRange(success._deletedRanges);
            _deletedRanges.AddRange(failure._deletedRanges);
            return true;
        }

        private bool Add(ByteString key) => !_deletedRanges.Exists(range => range.Contains(key.Span)) && _putKeys.Add(key);
    }
}
