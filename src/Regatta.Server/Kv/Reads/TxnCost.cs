using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Refuses a transaction that would read too much data, before it enters the Raft log: applying it would block its table on every node.
/// </summary>
internal sealed class TxnCost(ReadScheduler scheduler, SortedReads sorted, ServerOptions options)
{
    private const int ManyParts = 500;

    private static readonly ServerError TooLarge = new ServerError(
        ErrorKind.TooLarge,
        "the transaction reads too much; nothing was written. In a transaction that writes, compares and reads can scan at most 64 MiB, "
        + "or about 100,000 small keys. Use smaller ranges, or read them in a separate request")
        .With("part", "reads");

    private readonly Limits _limits = options.Limits;

    /// <summary>Whether the transaction has so many comparisons and operations that it is expensive even if it reads little data.</summary>
    public static bool HasManyParts(TxnCommand txn) => txn.Compares.Length + txn.Success.Length + txn.Failure.Length > ManyParts;

    /// <summary>Refuses a command whose range deletes would remove too many keys for one revision.</summary>
    public async ValueTask ThrowIfDeletesTooMuchAsync(ITableReader table, TableCommand command, CallDeadline deadline)
    {
        if (RangeLoad.DeletedBy(command) is not [_, ..] ranges || !await ExceedsAsync(table, ranges, options.MaxDeletedKeys, deadline))
            return;
        // Not ErrorKind.TooLarge, whose text the etcd API replaces.
        throw ServerError.Precondition(
            $"one request can delete at most {options.MaxDeletedKeys} keys, and fewer if they are large; nothing was written. "
            + "Delete smaller ranges; `regatta kv del` does that if you may read the keys").With("part", "deletes").ToException();
    }

    /// <summary>Whether the ranges have more keys than the limit, as <see cref="RangeLoad"/> counts them.</summary>
    public async ValueTask<bool> ExceedsAsync(ITableReader table, IReadOnlyList<KeyRange> ranges, long maxKeys, CallDeadline deadline)
    {
        using ITableView view = table.OpenView();
        using RangeLoad load = new(view, ranges, maxKeys);
        try
        {
            await scheduler.RunAsync(load.Advance, isLarge: false, deadline.Token);
            return load.IsTooLarge;
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw Failures.GivenUp(deadline);
        }
    }

    public async ValueTask ThrowIfTooLargeAsync(ITableReader table, TxnCommand txn, CallDeadline deadline)
    {
        long most = sorted.MostAnswerBytes;
        if (!TxnLoad.IsToBeMeasured(txn, _limits) && (!txn.IsEtcd || txn.Operations.Count(IsSelect) * (long)_limits.ValueBytes <= most))
            return;
        using ITableView view = table.OpenView();
        using TxnLoad load = new(view, txn, txn.IsEtcd ? PageSize.Default : (int)options.PageBytes);
        try
        {
            await scheduler.CollectAsync(units => load.Advance(units) || load.SelectedBytes > most, HasManyParts(txn), deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw Failures.GivenUp(deadline);
        }

        if (load.IsTooLarge)
            throw TooLarge.ToException();
        if (load.SelectedBytes > most)
            throw sorted.AnswerTooLarge.ToException();

        static bool IsSelect(TxnOp operation) => operation is TxnOp.Select;
    }
}
