using System.Buffers;
using Regatta.Cli.Running;

namespace Regatta.Cli.Bulk;

/// <summary>
/// The whole input of <c>import</c> in ascending key order. If a key occurs more than once, its last record wins. An external merge sort
/// keeps the memory bounded. See docs/design/interfaces.md#import.
/// </summary>
internal sealed class SortedImportRecords : IDisposable
{
    private TempRecordFile _runFile;
    private List<(long Start, long End)> _runByteRanges = [];

    private SortedImportRecords(TempRecordFile file) => _runFile = file;

    public static int DefaultSortMemoryBytes => (int)Math.Clamp(GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 6, 4 << 20, 96 << 20);

    /// <summary>An upper bound on the number of keys, for showing progress. A key that is in several runs counts in each.</summary>
    public long KeyCountUpperBound => _runFile.Count;

    /// <param name="maxBytes">The memory for sorting, and then for merging; at least 64.</param>
    /// <exception cref="CommandException">A line is malformed, or the directory is full.</exception>
    public static async Task<SortedImportRecords> ReadAndSortAsync(
        ImportRecordReader reader, string directory, int maxBytes, CancellationToken token)
    {
        SortedImportRecords records = new(new TempRecordFile(directory));
        try
        {
            records._runByteRanges = await WriteRunsAsync(reader, new ExternalSortBuffer(records._runFile, maxBytes), token);
            int maxFanIn = Math.Max(2, maxBytes / records._runFile.MaxReaderMemoryBytes);
            while (records._runByteRanges.Count > maxFanIn)
                records.MergeRuns(directory, maxFanIn, token);
            return records;
        }
        catch
        {
            records.Dispose();
            throw;
        }
    }

    /// <summary>Yields the records, and can be called again. A record's bytes are valid only until the next record is read.</summary>
    public IEnumerable<ImportRecord> Read() => _runByteRanges.Count <= 1 ? _runFile.Read() : Merge(_runFile, _runByteRanges);

    public void Dispose() => _runFile.Dispose();

    private static async Task<List<(long Start, long End)>> WriteRunsAsync(
        ImportRecordReader reader, ExternalSortBuffer buffer, CancellationToken token)
    {
        await foreach (ImportRecord record in reader.ReadAsync(token))
            buffer.Add(record);
        if (reader.Errors is not [var error, ..])
            return buffer.FlushAndGetRuns();
        throw new CommandException(
            ExitCode.Failed,
            error.EndsInput ? error.Message : $"{reader.Input.Locate(error.Line)}: {error.Message}",
            "nothing was changed; " + (reader.FormatHint.Length > 0 ? reader.FormatHint : "fix the input and run the command again"));
    }

    private static IEnumerable<ImportRecord> Merge(TempRecordFile file, IEnumerable<(long Start, long End)> runs)
    {
        PriorityQueue<SortedRunCursor, SortedRunCursor> heap = new(new CursorComparer());
        foreach ((long start, long end) in runs)
        {
            SortedRunCursor cursor = new(file.Read(start, end).GetEnumerator());
            if (cursor.MoveNext())
                heap.Enqueue(cursor, cursor);
        }
        ArrayBufferWriter<byte> lastKey = new();
        while (heap.TryPeek(out SortedRunCursor? first, out _))
        {
            if (!first.Current.Key.Span.SequenceEqual(lastKey.WrittenSpan))
            {
                lastKey.ResetWrittenCount();
                lastKey.Write(first.Current.Key.Span);
                yield return first.Current;
            }
            heap.Dequeue();
            if (first.MoveNext())
                heap.Enqueue(first, first);
        }
    }

    private void MergeRuns(string directory, int fanIn, CancellationToken token)
    {
        using TempRecordFile source = _runFile;
        IEnumerable<(long Start, long End)[]> groups = _runByteRanges.Chunk(fanIn);
        (_runFile, _runByteRanges) = (new TempRecordFile(directory), []);
        foreach ((long Start, long End)[] group in groups)
        {
            long start = _runFile.TotalBytes;
            foreach (ImportRecord record in Merge(source, group))
            {
                token.ThrowIfCancellationRequested();
                _runFile.Append(record);
            }
            _runByteRanges.Add((start, _runFile.TotalBytes));
        }
    }

    private sealed class SortedRunCursor(IEnumerator<ImportRecord> records)
    {
        public ImportRecord Current { get; private set; }

        public bool MoveNext()
        {
            bool hasRecord = records.MoveNext();
            Current = hasRecord ? records.Current : default;
            return hasRecord;
        }
    }

    /// <summary>Orders by key. Among equal keys, the last line comes first.</summary>
    private sealed class CursorComparer : IComparer<SortedRunCursor>
    {
        public int Compare(SortedRunCursor? x, SortedRunCursor? y)
        {
            if (x!.Current.Key.Span.SequenceCompareTo(y!.Current.Key.Span) is not 0 and var order)
                return order;
            return y.Current.InputLine.CompareTo(x.Current.InputLine);
        }
    }
}
