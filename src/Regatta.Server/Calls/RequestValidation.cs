using System.Collections.Immutable;
using System.Text;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Core.Admission;

namespace Regatta.Server.Calls;

/// <summary>
/// Rejects invalid commands and queries before they run or enter the Raft log. The order of the checks decides which error a client sees,
/// and matches Go Regatta: first the form of the request, then whether the table exists, then the limits.
/// </summary>
internal static class RequestValidation
{
    public const int MaxCommitMessageBytes = 1024;

    public static void ThrowIfMalformed(ByteString table, TableCommand command)
    {
        ThrowIfTableNameEmpty(table);
        ThrowIfViolated(CommandValidation.CheckKeyNotEmpty(command));
    }

    public static void ThrowIfMalformed(ByteString table, in RangeQuery query)
    {
        ThrowIfViolated(CommandValidation.CheckOptions(query));
        ThrowIfTableNameEmpty(table);
        ThrowIfViolated(CommandValidation.CheckKeyNotEmpty(query));
    }

    public static string ValidateCommitMessage(string message)
    {
        if (Encoding.UTF8.GetByteCount(message) <= MaxCommitMessageBytes)
            return message;
        throw ServerError.Invalid(
            "the message that describes this write (--message, or the regatta-message header) is too long; "
            + $"use at most {MaxCommitMessageBytes} bytes").ToException();
    }

    public static void ThrowIfTableNameEmpty(ByteString table)
    {
        if (table.IsEmpty)
            throw ServerError.TableMustBeSet.ToException();
    }

    public static void ThrowIfOverLimits(KeyRange keys, Limits limits)
    {
        if (CommandValidation.CheckLimits(new RangeQuery(keys, 0, KeysOnly: false, CountOnly: false), limits) is { } violation)
            throw Explain(violation, position: null, keys, 0, limits).ToException();
    }

    public static void ThrowIfOverLimits(TableCommand command, Limits limits)
    {
        if (CommandValidation.CheckLimits(command, limits) is not { } violation)
            return;
        ServerError error = command switch
        {
            PutCommand put => Explain(violation, position: null, KeyRange.Single(put.Key), put.Value.Length, limits),
            DeleteRangeCommand delete => Explain(violation, position: null, delete.Range, 0, limits),
            // A put with a lease is wrapped in a transaction. The client sent a plain put, so do not mention a position such as success[0]
            // in the error.
            TxnCommand { IsEtcd: true, Compares: [], Success: [var operation], Failure: [] } =>
                Explain(violation, position: null, operation, limits),
            _ => LocateViolation((TxnCommand)command, violation, limits) ?? ToError(violation),
        };
        throw error.ToException();
    }

    private static void ThrowIfViolated(RequestViolation? result)
    {
        if (result is { } violation)
            throw ToError(violation).ToException();
    }

    private static ServerError ToError(in RequestViolation violation, TxnPosition? position = null, string? detail = null)
    {
        ErrorKind kind = violation switch
        {
            { IsMalformed: false } => ErrorKind.TooLarge,
            { Kind: ViolationKind.EmptyKey } => ErrorKind.KeyMissing,
            { Kind: ViolationKind.TooManyOperations } => ErrorKind.TooManyOperations,
            _ => ErrorKind.InvalidArgument,
        };
        if (position is var (list, index))
        {
            return new ServerError(kind, $"{violation.Reason}: {list}[{index}]{(detail is null ? "" : "." + detail)}")
                .With("list", list).With("index", index);
        }

        return new ServerError(kind, detail is null ? violation.Reason : $"{violation.Reason}: {detail}");
    }

    /// <summary>Finds the compare or operation that made a transaction invalid, by validating each one separately.</summary>
    private static ServerError? LocateViolation(TxnCommand txn, in RequestViolation violation, Limits limits)
    {
        for (int i = 0; i < txn.Compares.Length; i++)
        {
            if (CommandValidation.CheckLimits(txn with { Compares = [txn.Compares[i]], Success = [], Failure = [] }, limits) is not null)
                return Explain(violation, new TxnPosition("compare", i), txn.Compares[i].Keys, txn.Compares[i].Value.Length, limits);
        }

        return LocateViolation(txn.Success, "success", violation, limits) ?? LocateViolation(txn.Failure, "failure", violation, limits);
    }

    private static ServerError? LocateViolation(ImmutableArray<TxnOp> branch, string name, in RequestViolation violation, Limits limits)
    {
        for (int i = 0; i < branch.Length; i++)
        {
            if (CommandValidation.CheckLimits(new TxnCommand([], [branch[i]], []), limits) is not null)
                return Explain(violation, new TxnPosition(name, i), branch[i], limits);
        }

        return null;
    }

    private static ServerError Explain(in RequestViolation violation, TxnPosition? position, TxnOp operation, Limits limits)
    {
        if (operation is TxnOp.Txn)
            return ToError(violation, position);
        return Explain(violation, position, operation.Keys(), (operation as TxnOp.Put)?.Value.Length ?? 0, limits);
    }

    private static ServerError Explain(RequestViolation violation, TxnPosition? position, KeyRange keys, int valueBytes, Limits limits)
    {
        return violation.Kind switch
        {
            ViolationKind.KeyTooLong => TooLong("key", keys.Start.Length, limits.MaxKeyBytes),
            ViolationKind.RangeEndTooLong => TooLong("range_end", keys.End.Length, limits.MaxKeyBytes),
            ViolationKind.ValueTooLong => TooLong("value", valueBytes, limits.MaxValueBytes),
            _ => ToError(violation, position),
        };

        ServerError TooLong(string part, int bytes, int limit) =>
            ToError(violation, position, $"{part} has {bytes} bytes, the limit is {limit}")
                .With("part", part).With("bytes", bytes).With("limit", limit);
    }

    private sealed record TxnPosition(string ListName, int Index);
}
