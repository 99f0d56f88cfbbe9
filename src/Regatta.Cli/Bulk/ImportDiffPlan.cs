using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Mvcc;

namespace Regatta.Cli.Bulk;

/// <summary>
/// The differences between a table and the input of <c>import --prune</c>, kept in temporary files. Pass all keys of the table to
/// <see cref="CompareWithInput"/> in ascending order, and then call <see cref="AddRemainingInput"/>. Not thread-safe.
/// </summary>
internal sealed class ImportDiffPlan : IDisposable
{
    private readonly IEnumerator<ImportRecord> _sortedInput;
    private long _growthBytes;
    private bool _hasCurrentInputRecord;

    public ImportDiffPlan(SortedImportRecords records, string directory)
    {
        (Puts, Deletes) = (new TempRecordFile(directory), new TempRecordFile(directory));
        _sortedInput = records.Read().GetEnumerator();
        _hasCurrentInputRecord = _sortedInput.MoveNext();
    }

    public TempRecordFile Puts { get; }

    public TempRecordFile Deletes { get; }

    public long CreateCount { get; private set; }

    public long UpdateCount => Puts.Count - CreateCount;

    public long UnchangedCount { get; private set; }

    /// <summary>The number of keys with a lease. They belong to running programs, so the plan neither writes nor deletes them.</summary>
    public long SkippedLeasedKeyCount { get; private set; }

    /// <summary>The size of the compared keys, as a quota counts it.</summary>
    public long StoredBytes { get; private set; }

    /// <summary>The most that the puts add to <see cref="StoredBytes"/> at any point, if they are written in order.</summary>
    public long PeakGrowthBytes { get; private set; }

    public ByteString? LastComparedKey { get; private set; }

    public (int Bytes, long Line) LongestKey { get; private set; }

    public (int Bytes, long Line) LongestValue { get; private set; }

    public void CompareWithInput(KeyValue stored, CancellationToken token)
    {
        while (_hasCurrentInputRecord && _sortedInput.Current.Key.Span.SequenceCompareTo(stored.Key.Span) < 0)
            AddCreate(token);
        bool isInInput = _hasCurrentInputRecord && _sortedInput.Current.Key.Span.SequenceEqual(stored.Key.Span);
        long bytes = TableSizeCounter.SizeOfRecord(stored.Key.Length, stored.Value.Length);
        StoredBytes += bytes;
        if (stored.Lease != 0)
            SkippedLeasedKeyCount++;
        else if (!isInInput)
            Deletes.Append(new ImportRecord(stored.Key.Memory, Value: default, InputLine: 0, stored.ModRevision));
        else if (_sortedInput.Current.Value.Span.SequenceEqual(stored.Value.Span))
            UnchangedCount++;
        else
            AddPut(_sortedInput.Current with { ExistingModRevision = stored.ModRevision }, replacedBytes: bytes);
        if (isInInput)
            _hasCurrentInputRecord = _sortedInput.MoveNext();
        LastComparedKey = stored.Key;
    }

    public void AddRemainingInput(CancellationToken token)
    {
        while (_hasCurrentInputRecord)
            AddCreate(token);
    }

    public void Dispose()
    {
        _sortedInput.Dispose();
        Puts.Dispose();
        Deletes.Dispose();
    }

    private void AddCreate(CancellationToken token)
    {
        token.ThrowIfCancellationRequested();
        AddPut(_sortedInput.Current, replacedBytes: 0);
        CreateCount++;
        _hasCurrentInputRecord = _sortedInput.MoveNext();
    }

    private void AddPut(in ImportRecord record, long replacedBytes)
    {
        Puts.Append(record);
        _growthBytes += TableSizeCounter.SizeOfRecord(record.Key.Length, record.Value.Length) - replacedBytes;
        PeakGrowthBytes = Math.Max(PeakGrowthBytes, _growthBytes);
        if (record.Key.Length > LongestKey.Bytes)
            LongestKey = (record.Key.Length, record.InputLine);
        if (record.Value.Length > LongestValue.Bytes)
            LongestValue = (record.Value.Length, record.InputLine);
    }
}
