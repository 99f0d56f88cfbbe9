using Regatta.Core;

namespace Regatta.Server.Calls;

/// <summary>Chooses the form of a command, plain or as a transaction, and inspects either form.</summary>
internal static class CommandForms
{
    /// <summary>A put that sets a lease, or keeps the key's current value or lease, has to run as a transaction.</summary>
    public static TableCommand Put(TxnOp.Put put)
    {
        if (put is { LeaseId: 0, IgnoreValue: false, IgnoreLease: false })
            return new PutCommand(put.Key, put.Value, put.WantPrevious);
        return SingleOpTxn(put);
    }

    /// <summary>Builds a transaction that runs one operation if a condition holds.</summary>
    public static TxnCommand ConditionalTxn(Compare condition, TxnOp operation) =>
        new([condition], [operation], []) { IsEtcd = operation is TxnOp.Put { LeaseId: not 0 } };

    public static TxnCommand SingleOpTxn(TxnOp operation) => new([], [operation], []) { IsEtcd = true };

    /// <summary>Takes the result of <see cref="Put"/>. Null if the record was not requested, or the key did not exist.</summary>
    public static KeyRecord? GetPreviousRecord(CommandResult put) =>
        put is PutResult plain ? plain.Previous : ((TxnOpResult.Put)((TxnResult)put).Responses[0]).Previous;

    /// <summary>
    /// Whether the command belongs to the basic API that is shared with Go Regatta (jamf/regatta). All other commands follow etcd
    /// semantics.
    /// </summary>
    public static bool IsGoCompatible(this TableCommand command) =>
        command is PutCommand or DeleteRangeCommand or TxnCommand { IsEtcd: false };

    /// <inheritdoc cref="IsGoCompatible(TableCommand)"/>
    public static bool IsGoCompatible(this Query query) => query is Query.Paged or Query.Transaction { Command.IsEtcd: false };

    /// <summary>Returns the keys of a read, or of its first operation.</summary>
    public static KeyRange? FirstKeys(this Query query) => query switch
    {
        Query.Paged paged => paged.Range.Keys,
        Query.Sorted sorted => sorted.EtcdRange.Keys,
        Query.Transaction txn => txn.Command.FirstKeys(),
    };

    /// <summary>Returns the keys of a write, or of its first operation. Null if it names no keys.</summary>
    public static KeyRange? FirstKeys(this TableCommand command) => command switch
    {
        PutCommand put => KeyRange.Single(put.Key),
        DeleteRangeCommand delete => delete.Range,
        TxnCommand { Success: [var first, ..] } => first.Keys(),
        TxnCommand { Compares: [var first, ..] } => first.Keys,
        _ => null,
    };

    /// <summary>Returns the key range of an operation, or an empty range for a nested transaction.</summary>
    public static KeyRange Keys(this TxnOp operation) => operation switch
    {
        TxnOp.Put put => KeyRange.Single(put.Key),
        TxnOp.DeleteRange delete => delete.Keys,
        TxnOp.Range range => range.Keys,
        TxnOp.Select select => select.Selection.Keys,
        _ => KeyRange.Interval(default, default),
    };
}
