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
internal static class Validation
{
    private const int MaxMessageBytes = 1024;

    public static void ThrowOnForm(ByteString table, TableCommand command)
    {
        ThrowIfEmpty(table);
        ThrowOn(CommandValidation.CheckPresence(command));
    }

    public static void ThrowOnForm(ByteString table, in RangeQuery query)
    {
        ThrowOn(CommandValidation.CheckOptions(query));
        ThrowIfEmpty(table);
        ThrowOn(CommandValidation.CheckPresence(query));
    }

    /// <summary>Returns the description that a client attached to a write, or throws if it is too long.</summary>
    public static string Message(string message) => Encoding.UTF8.GetByteCount(message) <= MaxMessageBytes
        ? message
        : throw ServerError.Invalid(
            "the message that describes this write (--message, or the regatta-message header) is too long; "
            + $"use at most {MaxMessageBytes} bytes").ToException();

    public static void ThrowIfEmpty(ByteString table)
    {
        if (table.IsEmpty)
            throw ServerError.TableMustBeSet.ToException();
    }

    public static void ThrowOnLimits(KeyRange keys, Limits limits)
    {
        if (CommandValidation.CheckLimits(new RangeQuery(keys, 0, KeysOnly: false, CountOnly: false), limits) is { } violation)
            throw Explain(violation, place: null, keys, 0, limits).ToException();
    }

    public static void ThrowOnLimits(TableCommand command, Limits limits)
    {
        if (CommandValidation.CheckLimits(command, limits) is not { } violation)
            return;
        ServerError error = command switch
        {
            PutCommand put => Explain(violation, place: null, KeyRange.Single(put.Key), put.Value.Length, limits),
            DeleteRangeCommand delete => Explain(violation, place: null, delete.Range, 0, limits),
            // A put with a lease is wrapped in a transaction. The client sent a plain put, so do not mention a position such as success[0]
            // in the error.
            TxnCommand { IsEtcd: true, Compares: [], Success: [var only], Failure: [] } => Explain(violation, place: null, only, limits),
            _ => Locate((TxnCommand)command, violation, limits) ?? ErrorOf(violation),
        };
        throw error.ToException();
    }

    private static void ThrowOn(Violation? found)
    {
        if (found is { } violation)
            throw ErrorOf(violation).ToException();
    }

    private static ServerError ErrorOf(in Violation violation, Place? place = null, string? detail = null)
    {
        ErrorKind kind = violation switch
        {
            { IsMalformed: false } => ErrorKind.TooLarge,
            { Kind: ViolationKind.KeyMissing } => ErrorKind.KeyMissing,
            { Kind: ViolationKind.TooManyOperations } => ErrorKind.TooManyOperations,
            _ => ErrorKind.InvalidArgument,
        };
        return place is var (list, index)
            ? new ServerError(kind, $"{violation.Reason}: {list}[{index}]{(detail is null ? "" : "." + detail)}")
                .With("list", list).With("index", index)
            : new ServerError(kind, detail is null ? violation.Reason : $"{violation.Reason}: {detail}");
    }

    /// <summary>Finds the compare or operation that made a transaction invalid, by validating each one separately.</summary>
    private static ServerError? Locate(TxnCommand txn, in Violation violation, Limits limits)
    {
        for (int i = 0; i < txn.Compares.Length; i++)
        {
            if (CommandValidation.CheckLimits(txn with { Compares = [txn.Compares[i]], Success = [], Failure = [] }, limits) is not null)
                return Explain(violation, new Place("compare", i), txn.Compares[i].Keys, txn.Compares[i].Value.Length, limits);
        }

        return Locate(txn.Success, "success", violation, limits) ?? Locate(txn.Failure, "failure", violation, limits);
    }

    private static ServerError? Locate(ImmutableArray<TxnOp> branch, string name, in Violation violation, Limits limits)
    {
        for (int i = 0; i < branch.Length; i++)
        {
            if (CommandValidation.CheckLimits(new TxnCommand([], [branch[i]], []), limits) is not null)
                return Explain(violation, new Place(name, i), branch[i], limits);
        }

        return null;
    }

    private static ServerError Explain(in Violation violation, Place? place, TxnOp operation, Limits limits) => operation is TxnOp.Txn
        ? ErrorOf(violation, place)
        : Explain(violation, place, operation.Keys(), (operation as TxnOp.Put)?.Value.Length ?? 0, limits);

    private static ServerError Explain(Violation violation, Place? place, KeyRange keys, int valueBytes, Limits limits)
    {
        return violation.Kind switch
        {
            ViolationKind.KeyTooLong => TooLong("key", keys.Start.Length, limits.KeyBytes),
            ViolationKind.RangeEndTooLong => TooLong("range_end", keys.End.Length, limits.KeyBytes),
            ViolationKind.ValueTooLong => TooLong("value", valueBytes, limits.ValueBytes),
            _ => ErrorOf(violation, place),
        };

        ServerError TooLong(string part, int bytes, int limit) =>
            ErrorOf(violation, place, $"{part} has {bytes} bytes, the limit is {limit}")
                .With("part", part).With("bytes", bytes).With("limit", limit);
    }

    /// <summary>
    /// The position of a compare or operation within a transaction. Error messages show it in the form <c>success[2]</c>.
    /// </summary>
    private sealed record Place(string List, int Index);
}
