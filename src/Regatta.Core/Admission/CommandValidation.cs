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
    private static readonly Violation KeyMissing = new(ViolationKind.KeyMissing, "key must be set");

    /// <summary>Validation step 1 for reads: rejects a negative limit and conflicting options.</summary>
    public static Violation? CheckOptions(in RangeQuery query) => CheckOptions(query.Limit, query.KeysOnly, query.CountOnly);

    /// <summary>Validation step 2: rejects an empty key, whether or not the request has a range end.</summary>
    public static Violation? CheckPresence(in RangeQuery query) => CheckPresence(query.Keys.Start);

    /// <inheritdoc cref="CheckPresence(in RangeQuery)"/>
    public static Violation? CheckPresence(TableCommand command) => command switch
    {
        PutCommand put => CheckPresence(put.Key),
        DeleteRangeCommand delete => CheckPresence(delete.Range.Start),
        _ => null,
    };

    /// <summary>Checks the length of a read's key and range end. This is the last of the three validation steps.</summary>
    public static Violation? CheckLimits(in RangeQuery query, Limits limits) => CheckRange(query.Keys, limits);

    /// <summary>
    /// Validation step 3 for writes: checks the size limits. For a transaction, this method does all the validation, because
    /// <c>CheckOptions</c> and <c>CheckPresence</c> do not cover transactions.
    /// </summary>
    public static Violation? CheckLimits(TableCommand command, Limits limits) => command switch
    {
        PutCommand put => CheckKey(put.Key, limits) ?? CheckValue(put.Value, limits),
        DeleteRangeCommand delete => CheckRange(delete.Range, limits),
        TxnCommand txn => CheckTxn(txn, limits),
        _ => null,
    };

    private static Violation? CheckTxn(TxnCommand txn, Limits limits)
    {
        int most = Math.Max(txn.Compares.Length, Math.Max(txn.Success.Length, txn.Failure.Length));
        if (most > limits.TxnOperations)
        {
            return new Violation(
                ViolationKind.TooManyOperations,
                $"a transaction has {most} compares or operations in one list; the limit is {limits.TxnOperations}");
        }

        foreach (ref readonly Compare compare in txn.Compares.AsSpan())
        {
            if (CheckCompare(compare, txn.IsEtcd, limits) is { } wrong)
                return wrong;
        }

        return CheckOperations(txn.Success, limits) ?? CheckOperations(txn.Failure, limits);
    }

    private static Violation? CheckCompare(in Compare compare, bool isEtcd, Limits limits)
    {
        CompareTarget ofOtherApi = isEtcd ? CompareTarget.Count : CompareTarget.Lease;
        if (compare.Operator > CompareOperator.NotEqual || compare.Target > CompareTarget.Count || compare.Target == ofOtherApi)
        {
            return new Violation(
                ViolationKind.UnknownCompare,
                $"compare operator {(byte)compare.Operator} or target {(byte)compare.Target} is not known to this version");
        }

        return CheckPresence(compare.Keys.Start) ?? CheckRange(compare.Keys, limits) ?? CheckValue(compare.Value, limits);
    }

    private static Violation? CheckOperations(ImmutableArray<TxnOp> operations, Limits limits)
    {
        foreach (TxnOp operation in operations)
        {
            if (CheckOperation(operation, limits) is { } wrong)
                return wrong;
        }

        return null;
    }

    private static Violation? CheckOperation(TxnOp operation, Limits limits) => operation switch
    {
        TxnOp.Put put => CheckPresence(put.Key) ?? CheckKey(put.Key, limits) ?? CheckValue(put.Value, limits),
        TxnOp.DeleteRange delete => CheckPresence(delete.Keys.Start) ?? CheckRange(delete.Keys, limits),
        TxnOp.Range range => CheckOptions(range.Limit, range.KeysOnly, range.CountOnly)
            ?? CheckPresence(range.Keys.Start)
            ?? CheckRange(range.Keys, limits),
        TxnOp.Select select => CheckPresence(select.Selection.Keys.Start) ?? CheckRange(select.Selection.Keys, limits),
        TxnOp.Txn inner => CheckTxn(inner.Command, limits),
        _ => null,
    };

    private static Violation? CheckOptions(long limit, bool keysOnly, bool countOnly)
    {
        if (limit < 0)
            return new Violation(ViolationKind.NegativeLimit, "limit must be a positive number");
        if (keysOnly && countOnly)
            return new Violation(ViolationKind.KeysOnlyAndCountOnly, "keys_only and count_only must not be set at the same time");
        return null;
    }

    private static Violation? CheckPresence(ReadOnlyMemory<byte> key) => key.IsEmpty ? KeyMissing : null;

    private static Violation? CheckRange(KeyRange range, Limits limits) => CheckKey(range.Start, limits)
        ?? (range.End.Length > limits.KeyBytes
            ? new Violation(ViolationKind.RangeEndTooLong, "key length exceeded max allowed value")
            : null);

    private static Violation? CheckKey(ReadOnlyMemory<byte> key, Limits limits) => key.Length > limits.KeyBytes
        ? new Violation(ViolationKind.KeyTooLong, "key length exceeded max allowed value")
        : null;

    private static Violation? CheckValue(ReadOnlyMemory<byte> value, Limits limits) => value.Length > limits.ValueBytes
        ? new Violation(ViolationKind.ValueTooLong, "value length exceeded max allowed value")
        : null;
}
