namespace Regatta.Core.Queries;

/// <summary>
/// Tracks how many more bytes fit in a response. The first record is always admitted, so that a record larger than a page can still be
/// returned. All range reads in a transaction share one budget, because they share one response.
/// </summary>
internal sealed class PageBudget(int bytes)
{
    private long _remainingBytes = bytes;
    private bool _hasRecord;

    public long RemainingBytes => _remainingBytes;

    public void ChargeResponseOverhead() => _remainingBytes -= PageSize.ResponseOverhead;

    /// <summary>
    /// Deducts a record's size from the budget. If the record does not fit, returns false and leaves the budget unchanged.
    /// </summary>
    public bool TryAdmit(int keyBytes, int valueBytes)
    {
        long size = (long)keyBytes + valueBytes + PageSize.RecordOverheadBytes;
        if (_hasRecord && size > _remainingBytes)
            return false;
        _remainingBytes -= size;
        _hasRecord = true;
        return true;
    }
}
