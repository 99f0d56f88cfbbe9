using Regatta.Core;
using Regatta.Core.Admission;
using Regatta.Server.Calls;
using Regatta.Server.Options;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Refuses a transaction that would read too much data, before it enters the Raft log: applying it would block its table on every node.
/// </summary>
internal sealed class TxnWorkLimiter(ReadScheduler scheduler, SortedReads sorted, ServerOptions options)
{
    private const int ManyOperationsThreshold = 500;

    public static readonly ServerError TooLargeError = new ServerError(
        ErrorKind.TooLarge,
        "the transaction reads too much; nothing was written. In a transaction that writes, compares and reads can scan at most 64 MiB, "
        + "or about 100,000 small keys. Use smaller ranges, or read them in a separate request")
        .With("part", "reads");

    private readonly Limits _limits = options.Limits;

    public static bool HasManyOperations(TxnCommand txn) =>
        txn.Compares.Length + txn.Success.Length + txn.Failure.Length > ManyOperationsThreshold;

    /// <summary>Refuses a command whose range deletes would remove too many keys for one revision.</summary>
    public async ValueTask ThrowIfDeletesTooMuchAsync(ITableReader table, TableCommand command, CallDeadline deadline)
    {
        if (RangeCostEstimator.GetDeletedRanges(command) is not [_, ..] ranges
            || !await ExceedsKeyLimitAsync(table, ranges, options.MaxDeletedKeys, deadline))
            return;
        // Not ErrorKind.TooLarge, whose text the etcd API replaces.
        throw ServerError.FailedPrecondition(
            $"one request can delete at most {options.MaxDeletedKeys} keys, and fewer if they are large; nothing was written. "
            + "Delete smaller ranges; `regatta kv del` does that if you may read the keys").With("part", "deletes").ToException();
    }

    /// <summary>Whether the ranges have more keys than the limit, as <see cref="RangeCostEstimator"/> counts them.</summary>
    public async ValueTask<bool> ExceedsKeyLimitAsync(
        ITableReader table, IReadOnlyList<KeyRange> ranges, long maxKeys, CallDeadline deadline)
    {
        using ITableView view = table.OpenView();
        using RangeCostEstimator load = new(view, ranges, maxKeys);
        try
        {
            await scheduler.RunAsync(load.Advance, isLarge: false, deadline.Token);
            return load.IsTooLarge;
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw RaftErrors.ExpiredBeforeWrite(deadline);
        }
    }

    public async ValueTask ThrowIfTooLargeAsync(ITableReader table, TxnCommand txn, CallDeadline deadline)
    {
        long maxBytes = sorted.MaxResponseBytes;
        if (!TxnCostEstimator.NeedsEstimate(txn, _limits)
            && (!txn.IsEtcd || txn.Operations.Count(IsSelect) * (long)_limits.MaxValueBytes <= maxBytes))
            return;
        using ITableView view = table.OpenView();
        using TxnCostEstimator load = new(view, txn, txn.IsEtcd ? PageSize.DefaultBytes : (int)options.PageBytes);
        try
        {
            await scheduler.CollectAsync(
                units => load.Advance(units) || load.EtcdRangeResultBytes > maxBytes, HasManyOperations(txn), deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw RaftErrors.ExpiredBeforeWrite(deadline);
        }

        if (load.IsTooLarge)
            throw TooLargeError.ToException();
        if (load.EtcdRangeResultBytes > maxBytes)
            throw sorted.ResponseTooLargeError.ToException();

        static bool IsSelect(TxnOp operation) => operation is TxnOp.Select;
    }
}
