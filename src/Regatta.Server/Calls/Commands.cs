using Regatta.Core;

namespace Regatta.Server.Calls;

/// <summary>Helpers that build and classify the write commands and queries of clients. No side effects.</summary>
internal static class Commands
{
    /// <summary>A put as a command. Only a transaction can give a key a lease, or keep a part of it.</summary>
    public static TableCommand Put(TxnOp.Put put) =>
        put is { Lease: 0, KeepsValue: false, KeepsLease: false } ? new PutCommand(put.Key, put.Value, put.WantPrevious) : Alone(put);

    /// <summary>One operation that runs only if a condition holds.</summary>
    public static TxnCommand If(Compare condition, TxnOp operation) =>
        new([condition], [operation], []) { IsEtcd = operation is TxnOp.Put { Lease: not 0 } };

    /// <summary>One operation under etcd's rules: it takes a revision only if it changes something.</summary>
    public static TxnCommand Alone(TxnOp operation) => new([], [operation], []) { IsEtcd = true };

    /// <summary>The record that a command of <see cref="Put"/> has replaced, if it was requested and existed.</summary>
    public static KeyRecord? Replaced(CommandResult put) =>
        put is PutResult plain ? plain.Previous : ((TxnOpResult.Put)((TxnResult)put).Responses[0]).Previous;

    /// <summary>Whether Go Regatta knows the command. The others have etcd's rules.</summary>
    public static bool IsBasic(this TableCommand command) => command is PutCommand or DeleteRangeCommand or TxnCommand { IsEtcd: false };

    /// <inheritdoc cref="IsBasic(TableCommand)"/>
    public static bool IsBasic(this Query query) => query is Query.Paged or Query.Transaction { Command.IsEtcd: false };

    /// <summary>The keys of an operation; of an inner transaction, none.</summary>
    public static KeyRange Keys(this TxnOp operation) => operation switch
    {
        TxnOp.Put put => KeyRange.Single(put.Key),
        TxnOp.DeleteRange delete => delete.Keys,
        TxnOp.Range range => range.Keys,
        TxnOp.Select select => select.Selection.Keys,
        _ => KeyRange.Interval(default, default),
    };
}
