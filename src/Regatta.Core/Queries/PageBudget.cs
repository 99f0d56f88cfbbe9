namespace Regatta.Core.Queries;

/// <summary>
/// Remaining bytes of a reply. The first record always fits, otherwise a record larger than a page could never be returned. All range
/// operations of a transaction share one budget, because they are in one reply.
/// </summary>
internal sealed class PageBudget(int bytes)
{
    private long _left = bytes;
    private bool _hasRecord;

    public void OpenAnswer() => _left -= PageSize.AnswerBytes;

    /// <summary>Subtracts the record's bytes; false (and nothing subtracted) if it must wait for the next page.</summary>
    public bool TryAdmit(int keyBytes, int valueBytes)
    {
        long size = (long)keyBytes + valueBytes + PageSize.RecordBytes;
        if (_hasRecord && size > _left)
            return false;
        _left -= size;
        _hasRecord = true;
        return true;
    }
}
