using System.Collections.Immutable;

namespace Regatta.Core.Queries;

/// <summary>
/// Executes a read-only transaction on a table view. The results of all its ranges share the size limit of one reply. Not thread-safe; the
/// view must stay open while the reader is used.
/// </summary>
public sealed class TxnReader : IIncrementalQuery<TxnResult>
{
    private readonly ITableView _view;
    private readonly TxnCommand _txn;
    private readonly PageBudget _budget;
    private readonly TxnCompareEvaluator _compareEvaluator;
    private readonly ImmutableArray<TxnOpResult>.Builder _responses = ImmutableArray.CreateBuilder<TxnOpResult>();
    private bool _succeeded;

    /// <summary>The operations of the chosen branch. Unset until the compares have been evaluated.</summary>
    private ImmutableArray<TxnOp> _branch;
    private RangeScan? _scan;
    private KeyCounter? _counter;

    /// <exception cref="ArgumentException">The transaction contains writes, so it must go through Raft.</exception>
    public TxnReader(ITableView view, TxnCommand txn, int pageBytes)
    {
        if (!txn.IsReadOnly)
            throw new ArgumentException("A transaction that writes must go through the Raft log.", nameof(txn));
        _view = view;
        _txn = txn;
        _budget = new PageBudget(pageBytes);
        _compareEvaluator = new TxnCompareEvaluator(view, txn.Compares, emptyIsMissing: false);
    }

    public bool Advance(long units)
    {
        ScanBudget work = new(units);
        if (_branch.IsDefault)
        {
            if (_compareEvaluator.Evaluate(ref work) is not { } succeeded)
                return false;
            _succeeded = succeeded;
            _branch = succeeded ? _txn.Success : _txn.Failure;
        }

        while (_responses.Count < _branch.Length)
        {
            RangeQuery query = TableQueries.ToQuery((TxnOp.Range)_branch[_responses.Count]);
            if ((query.IsUnfilteredRangeCount ? Count(query.Keys, ref work) : Scan(query, ref work)) is not { } page)
                return false;
            _responses.Add(TableQueries.ToResult(page));
            EndRange();
        }

        return true;
    }

    public TxnResult TakeResult() => new(_view.Revision, _succeeded, _responses.DrainToImmutable());

    public void Dispose()
    {
        EndRange();
        _compareEvaluator.Dispose();
    }

    private RangePage? Scan(in RangeQuery query, ref ScanBudget work) =>
        (_scan ??= new RangeScan(_view, query)).Advance(_budget, ref work) ? _scan.Take() : null;

    private RangePage? Count(KeyRange keys, ref ScanBudget work)
    {
        if (_counter is null)
            _budget.ChargeResponseOverhead();
        return (_counter ??= new KeyCounter(_view, keys)).Advance(ref work) ? _counter.TakeResult() : null;
    }

    private void EndRange()
    {
        _scan?.Dispose();
        _counter?.Dispose();
        (_scan, _counter) = (null, null);
    }
}
