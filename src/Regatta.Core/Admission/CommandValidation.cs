using System.Collections.Immutable;

namespace Regatta.Core.Admission;

/// <summary>
/// Validates a client request before it is executed or proposed. A check returns null if the request is valid. Pure and thread-safe.
/// </summary>
/// <remarks>
/// Validation has three steps, and their order decides which error a client gets. Step 1 checks the options, step 2 checks that a key is
/// given, and step 3 checks the limits. They are separate methods because the server checks for a table name after step 1, and for the
/// table's existence after step 2. Transactions are validated entirely in step 3.
/// </remarks>
public static class CommandValidation
{
    private static readonly RequestViolation EmptyKeyViolation = new(ViolationKind.EmptyKey, "key must be set");

    /// <summary>Validation step 1 for reads: rejects a negative limit and conflicting options.</summary>
    public static RequestViolation? CheckOptions(in RangeQuery query) => CheckOptions(query.Limit, query.KeysOnly, query.CountOnly);

    /// <summary>Validation step 2: rejects an empty key, whether or not the request has a range end.</summary>
    public static RequestViolation? CheckKeyNotEmpty(in RangeQuery query) => CheckKeyNotEmpty(query.Keys.Start);

    /// <inheritdoc cref="CheckKeyNotEmpty(in RangeQuery)"/>
    public static RequestViolation? CheckKeyNotEmpty(TableCommand command) => command switch
    {
        PutCommand put => CheckKeyNotEmpty(put.Key),
        DeleteRangeCommand delete => CheckKeyNotEmpty(delete.Range.Start),
        _ => null,
    };

    /// <summary>Validation step 3 for reads.</summary>
    public static RequestViolation? CheckLimits(in RangeQuery query, Limits limits) => CheckRangeLength(query.Keys, limits);

    /// <summary>
    /// Validation step 3 for writes: checks the size limits. For a transaction, this method does all the validation, because
    /// <c>CheckOptions</c> and <c>CheckKeyNotEmpty</c> do not cover transactions.
    /// </summary>
    public static RequestViolation? CheckLimits(TableCommand command, Limits limits) => command switch
    {
        PutCommand put => CheckKeyLength(put.Key, limits) ?? CheckValueLength(put.Value, limits),
        DeleteRangeCommand delete => CheckRangeLength(delete.Range, limits),
        TxnCommand txn => CheckTxn(txn, limits),
        _ => null,
    };

    private static RequestViolation? CheckTxn(TxnCommand txn, Limits limits)
    {
        int operationCount = Math.Max(txn.Compares.Length, Math.Max(txn.Success.Length, txn.Failure.Length));
        if (operationCount > limits.MaxTxnOperations)
        {
            return new RequestViolation(
                ViolationKind.TooManyOperations,
                $"a transaction has {operationCount} compares or operations in one list; the limit is {limits.MaxTxnOperations}");
        }

        foreach (ref readonly Compare compare in txn.Compares.AsSpan())
        {
            if (CheckCompare(compare, txn.IsEtcd, limits) is { } violation)
                return violation;
        }

        return CheckOperations(txn.Success, limits) ?? CheckOperations(txn.Failure, limits);
    }

    private static RequestViolation? CheckCompare(in Compare compare, bool isEtcd, Limits limits)
    {
        CompareTarget unsupportedTarget = isEtcd ? CompareTarget.Count : CompareTarget.Lease;
        if (compare.Operator > CompareOperator.NotEqual || compare.Target > CompareTarget.Count || compare.Target == unsupportedTarget)
        {
            return new RequestViolation(
                ViolationKind.UnknownCompare,
                $"compare operator {(byte)compare.Operator} or target {(byte)compare.Target} is not known to this version");
        }

        return CheckKeyNotEmpty(compare.Keys.Start) ?? CheckRangeLength(compare.Keys, limits) ?? CheckValueLength(compare.Value, limits);
    }

    private static RequestViolation? CheckOperations(ImmutableArray<TxnOp> operations, Limits limits)
    {
        foreach (TxnOp operation in operations)
        {
            if (CheckOperation(operation, limits) is { } violation)
                return violation;
        }

        return null;
    }

    private static RequestViolation? CheckOperation(TxnOp operation, Limits limits) => operation switch
    {
        TxnOp.Put put => CheckKeyNotEmpty(put.Key) ?? CheckKeyLength(put.Key, limits) ?? CheckValueLength(put.Value, limits),
        TxnOp.DeleteRange delete => CheckKeyNotEmpty(delete.Keys.Start) ?? CheckRangeLength(delete.Keys, limits),
        TxnOp.Range range => CheckOptions(range.Limit, range.KeysOnly, range.CountOnly)
            ?? CheckKeyNotEmpty(range.Keys.Start)
            ?? CheckRangeLength(range.Keys, limits),
        TxnOp.Select select => CheckKeyNotEmpty(select.Selection.Keys.Start) ?? CheckRangeLength(select.Selection.Keys, limits),
        TxnOp.Txn inner => CheckTxn(inner.Command, limits),
        _ => null,
    };

    private static RequestViolation? CheckOptions(long limit, bool keysOnly, bool countOnly)
    {
        if (limit < 0)
            return new RequestViolation(ViolationKind.NegativeLimit, "limit must be a positive number");
        if (keysOnly && countOnly)
            return new RequestViolation(ViolationKind.KeysOnlyAndCountOnly, "keys_only and count_only must not be set at the same time");
        return null;
    }

    private static RequestViolation? CheckKeyNotEmpty(ReadOnlyMemory<byte> key) => key.IsEmpty ? EmptyKeyViolation : null;

    private static RequestViolation? CheckRangeLength(KeyRange range, Limits limits) => CheckKeyLength(range.Start, limits)
        ?? (range.End.Length > limits.MaxKeyBytes
            ? new RequestViolation(ViolationKind.RangeEndTooLong, "key length exceeded max allowed value")
            : null);

    private static RequestViolation? CheckKeyLength(ReadOnlyMemory<byte> key, Limits limits)
    {
        if (key.Length > limits.MaxKeyBytes)
            return new RequestViolation(ViolationKind.KeyTooLong, "key length exceeded max allowed value");
        return null;
    }

    private static RequestViolation? CheckValueLength(ReadOnlyMemory<byte> value, Limits limits)
    {
        if (value.Length > limits.MaxValueBytes)
            return new RequestViolation(ViolationKind.ValueTooLong, "value length exceeded max allowed value");
        return null;
    }
}
