using System.Collections.Immutable;

namespace Regatta.Core.Queries;

/// <summary>
/// Executes a read-only transaction of etcd's API. Its result is a <see cref="TxnResult"/>, or a <see cref="TxnRefusedResult"/> if it reads
/// a compacted or future revision. Not thread-safe; the view must stay open while the reader is used.
/// </summary>
/// <remarks>A read at a past revision gets an empty placeholder, and the caller performs it afterwards.</remarks>
public sealed class EtcdTxnReader : IIncrementalQuery<CommandResult>
{
    private readonly ITableView _view;
    private readonly TxnCommand _txn;
    private readonly long _compactRevision;
    private readonly TxnCompareEvaluator _compares;
    private readonly ImmutableArray<TxnOpResult>.Builder _responses = ImmutableArray.CreateBuilder<TxnOpResult>();
    private long _remainingBytes;
    private long _scannedBytes;
    private ChosenTxnBranch? _branch;
    private TxnRefusal? _refusal;
    private EtcdRangeReader? _range;

    /// <param name="compactRevision">Reads at earlier revisions are refused.</param>
    /// <param name="maxBytes">Maximum bytes of keys and values in all answers together.</param>
    /// <exception cref="ArgumentException">The transaction contains writes, so it must go through Raft.</exception>
    public EtcdTxnReader(ITableView view, TxnCommand txn, long compactRevision, long maxBytes)
    {
        ArgumentNullException.ThrowIfNull(txn);
        if (!txn.IsReadOnly)
            throw new ArgumentException("A transaction that writes must go through the Raft log.", nameof(txn));
        (_view, _txn, _compactRevision, _remainingBytes) = (view, txn, compactRevision, maxBytes);
        _compares = new TxnCompareEvaluator(view, txn.Compares, emptyIsMissing: true);
    }

    /// <summary>The most that the compares and ranges may scan together, in the units of <see cref="ScanBudget"/>.</summary>
    public long MaxScanBytes { get; init; } = long.MaxValue;

    /// <exception cref="ResponseTooLargeException">The response would exceed the maximum size.</exception>
    /// <exception cref="ScanLimitException">The transaction needs more than <see cref="MaxScanBytes"/>.</exception>
    public bool Advance(long units)
    {
        long allowed = Math.Min(units, MaxScanBytes - _scannedBytes);
        ScanBudget work = new(allowed);
        if (Advance(ref work))
            return true;
        _scannedBytes += allowed - work.Remaining;
        if (_scannedBytes >= MaxScanBytes)
            throw new ScanLimitException();
        return false;
    }

    public CommandResult TakeResult() => _refusal is { } reason
        ? new TxnRefusedResult(_view.Revision, reason)
        : new TxnResult(_view.Revision, _branch!.Succeeded, _responses.DrainToImmutable());

    public void Dispose()
    {
        _range?.Dispose();
        _compares.Dispose();
    }

    private bool Advance(ref ScanBudget work)
    {
        if (_branch is null)
        {
            if (_compares.Evaluate(ref work) is not { } succeeded)
                return false;
            _branch = ChosenTxnBranch.Of(_view, _txn, succeeded);
            _refusal = _branch.ValidateReads(_view.Revision, _compactRevision);
        }

        while (_refusal is null && _responses.Count < _branch.Operations.Length)
        {
            if (Read((TxnOp.Select)_branch.Operations[_responses.Count], ref work) is not { } response)
                return false;
            _responses.Add(response);
        }

        return true;
    }

    /// <returns>Null if the work ran out.</returns>
    private TxnOpResult.Range? Read(TxnOp.Select read, ref ScanBudget work)
    {
        if (read.Selection.Revision > 0)
            return TableQueries.PastReadPlaceholder;
        _range ??= new EtcdRangeReader(_view, read.Selection, _remainingBytes);
        if (!_range.Advance(ref work))
            return null;
        work.ChargeSeek();
        RangePage page = _range.TakeResult();
        _remainingBytes -= _range.ResultBytes;
        _range.Dispose();
        _range = null;
        return TableQueries.ToResult(page);
    }
}

/// <summary>Thrown when a read-only transaction has scanned as much as it may.</summary>
public sealed class ScanLimitException() : Exception("the transaction reads too much");
