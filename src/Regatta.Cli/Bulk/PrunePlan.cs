using Google.Protobuf;
using Regatta.Protocol.Mvcc;

namespace Regatta.Cli.Bulk;

/// <summary>
/// The differences between a table and the input of <c>import --prune</c>, kept in temporary files. Pass all keys of the table to
/// <see cref="Compare"/> in ascending order, and then call <see cref="Complete"/>. Not thread-safe.
/// </summary>
internal sealed class PrunePlan : IDisposable
{
    private readonly IEnumerator<StoredRecord> _input;
    private bool _hasInput;

    public PrunePlan(SortedRecords records, string directory)
    {
        (Puts, Deletes) = (new RecordFile(directory), new RecordFile(directory));
        _input = records.Read().GetEnumerator();
        _hasInput = _input.MoveNext();
    }

    public RecordFile Puts { get; }

    public RecordFile Deletes { get; }

    public long Creates { get; private set; }

    public long Updates => Puts.Count - Creates;

    public long Unchanged { get; private set; }

    /// <summary>The number of keys with a lease. They belong to running programs, so the plan neither writes nor deletes them.</summary>
    public long Leased { get; private set; }

    /// <summary>The last key of the table that was compared, or null.</summary>
    public ByteString? LastKey { get; private set; }

    /// <summary>The length of the longest key to put, and its line.</summary>
    public (int Bytes, long Line) MaxKey { get; private set; }

    /// <summary>The length of the longest value to put, and its line.</summary>
    public (int Bytes, long Line) MaxValue { get; private set; }

    public void Compare(KeyValue stored, CancellationToken token)
    {
        while (_hasInput && _input.Current.Key.Span.SequenceCompareTo(stored.Key.Span) < 0)
            Create(token);
        bool isInInput = _hasInput && _input.Current.Key.Span.SequenceEqual(stored.Key.Span);
        if (stored.Lease != 0)
            Leased++;
        else if (!isInInput)
            Deletes.Append(new StoredRecord(stored.Key.Memory, Value: default, Line: 0, stored.ModRevision));
        else if (_input.Current.Value.Span.SequenceEqual(stored.Value.Span))
            Unchanged++;
        else
            Put(_input.Current with { ModRevision = stored.ModRevision });
        if (isInInput)
            _hasInput = _input.MoveNext();
        LastKey = stored.Key;
    }

    public void Complete(CancellationToken token)
    {
        while (_hasInput)
            Create(token);
    }

    public void Dispose()
    {
        _input.Dispose();
        Puts.Dispose();
        Deletes.Dispose();
    }

    private void Create(CancellationToken token)
    {
        token.ThrowIfCancellationRequested();
        Put(_input.Current);
        Creates++;
        _hasInput = _input.MoveNext();
    }

    private void Put(in StoredRecord record)
    {
        Puts.Append(record);
        if (record.Key.Length > MaxKey.Bytes)
            MaxKey = (record.Key.Length, record.Line);
        if (record.Value.Length > MaxValue.Bytes)
            MaxValue = (record.Value.Length, record.Line);
    }
}
