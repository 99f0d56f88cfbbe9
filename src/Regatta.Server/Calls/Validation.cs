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

    /// <summary>Returns the message of a write unless it is too long.</summary>
    public static string Message(string message) => Encoding.UTF8.GetByteCount(message) <= MaxMessageBytes
        ? message
        : throw ServerError.Invalid($"the message of a write can have at most {MaxMessageBytes} bytes; shorten it").ToException();

    public static void ThrowIfEmpty(ByteString table)
    {
        if (table.IsEmpty)
            throw ServerError.TableMustBeSet.ToException();
    }

    public static void ThrowOnLimits(KeyRange keys, Limits limits)
    {
        if (CommandValidation.CheckLimits(new RangeQuery(keys, 0, KeysOnly: false, CountOnly: false), limits) is { } violation)
            ThrowOn(violation, Sizes(violation, "", keys, 0, limits));
    }

    public static void ThrowOnLimits(TableCommand command, Limits limits)
    {
        if (CommandValidation.CheckLimits(command, limits) is not { } violation)
            return;
        ThrowOn(violation, command switch
        {
            PutCommand put => Sizes(violation, "", KeyRange.Single(put.Key), put.Value.Length, limits),
            DeleteRangeCommand delete => Sizes(violation, "", delete.Range, 0, limits),
            // A put with a lease: its caller has sent no transaction.
            TxnCommand { IsEtcd: true, Compares: [], Success: [var only], Failure: [] } => Sizes(violation, "", only, limits),
            _ => Locate((TxnCommand)command, violation, limits),
        });
    }

    private static void ThrowOn(Violation? found, string detail = "")
    {
        if (found is not { } violation)
            return;
        ErrorKind kind = violation switch
        {
            { IsMalformed: false } => ErrorKind.TooLarge,
            { Kind: ViolationKind.KeyMissing } => ErrorKind.KeyMissing,
            { Kind: ViolationKind.TooManyOperations } => ErrorKind.TooManyOperations,
            _ => ErrorKind.InvalidArgument,
        };
        throw new ServerException(kind, detail.Length > 0 ? $"{violation.Reason}: {detail}" : violation.Reason);
    }

    /// <summary>Checks each part of a refused transaction alone, to name the one that is wrong.</summary>
    private static string Locate(TxnCommand txn, in Violation violation, Limits limits)
    {
        for (int i = 0; i < txn.Compares.Length; i++)
        {
            if (CommandValidation.CheckLimits(txn with { Compares = [txn.Compares[i]], Success = [], Failure = [] }, limits) is not null)
                return Sizes(violation, $"compare[{i}].", txn.Compares[i].Keys, txn.Compares[i].Value.Length, limits);
        }

        return Locate(txn.Success, "success", violation, limits) ?? Locate(txn.Failure, "failure", violation, limits) ?? "";
    }

    private static string? Locate(ImmutableArray<TxnOp> branch, string name, in Violation violation, Limits limits)
    {
        for (int i = 0; i < branch.Length; i++)
        {
            if (CommandValidation.CheckLimits(new TxnCommand([], [branch[i]], []), limits) is not null)
                return Sizes(violation, $"{name}[{i}].", branch[i], limits);
        }

        return null;
    }

    private static string Sizes(in Violation violation, string where, TxnOp operation, Limits limits) => operation is TxnOp.Txn
        ? where.TrimEnd('.')
        : Sizes(violation, where, operation.Keys(), (operation as TxnOp.Put)?.Value.Length ?? 0, limits);

    /// <param name="where">The operation, such as "success[2]."; empty if the request has only one.</param>
    private static string Sizes(in Violation violation, string where, KeyRange keys, int valueBytes, Limits limits) => violation.Kind switch
    {
        ViolationKind.KeyTooLong => $"{where}key has {keys.Start.Length} bytes, the limit is {limits.KeyBytes}",
        ViolationKind.RangeEndTooLong => $"{where}range_end has {keys.End.Length} bytes, the limit is {limits.KeyBytes}",
        ViolationKind.ValueTooLong => $"{where}value has {valueBytes} bytes, the limit is {limits.ValueBytes}",
        _ => where.TrimEnd('.'),
    };
}
