using System.Buffers;
using Regatta.Cli.Running;

namespace Regatta.Cli.Bulk;

/// <summary>
/// The whole input of <c>import</c> in ascending key order. If a key occurs more than once, its last record wins. An external merge sort
/// keeps the memory bounded. See docs/design/decisions/0088.
/// </summary>
internal sealed class SortedRecords : IDisposable
{
    private RecordFile _file;
    private List<(long Start, long End)> _runs = [];

    private SortedRecords(RecordFile file) => _file = file;

    public static int DefaultMaxBytes => (int)Math.Clamp(GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 6, 4 << 20, 96 << 20);

    /// <summary>An upper bound on the number of keys, for showing progress. A key that is in several runs counts in each.</summary>
    public long MaxCount => _file.Count;

    /// <summary>Reads the input to its end, and sorts it.</summary>
    /// <param name="source">The input's name, for errors.</param>
    /// <param name="directory">Where to create temporary files.</param>
    /// <param name="maxBytes">The memory for sorting, and then for merging; at least 64.</param>
    /// <exception cref="CommandException">A line is malformed, or the directory is full.</exception>
    public static async Task<SortedRecords> ReadAsync(
        RecordReader reader, string source, string directory, int maxBytes, CancellationToken token)
    {
        SortedRecords records = new(new RecordFile(directory));
        try
        {
            records._runs = await WriteRunsAsync(reader, source, new SortBuffer(records._file, maxBytes), token);
            int maxFanIn = Math.Max(2, maxBytes / records._file.MaxReaderBytes);
            while (records._runs.Count > maxFanIn)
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
    public IEnumerable<StoredRecord> Read() => _runs.Count <= 1 ? _file.Read() : Merge(_file, _runs);

    public void Dispose() => _file.Dispose();

    private static async Task<List<(long Start, long End)>> WriteRunsAsync(
        RecordReader reader, string source, SortBuffer buffer, CancellationToken token)
    {
        while (await reader.FillAsync(token))
        {
            while (reader.TryRead())
            {
                if (reader.Current.Key.IsEmpty)
                    throw Malformed(reader.Lines, "the key is empty");
                buffer.Add(new StoredRecord(reader.Current.Key, reader.Current.Value, reader.Lines));
            }
        }
        return reader.Errors is [var error, ..] ? throw Malformed(error.Line, error.Message) : buffer.Complete();

        CommandException Malformed(long line, string message) =>
            new(ExitCode.Failed, $"{source}, line {line}: {message}", "nothing was changed; fix the line and run the command again");
    }

    private static IEnumerable<StoredRecord> Merge(RecordFile file, IEnumerable<(long Start, long End)> runs)
    {
        PriorityQueue<RunCursor, RunCursor> heap = new(new CursorOrder());
        foreach ((long start, long end) in runs)
        {
            RunCursor cursor = new(file.Read(start, end).GetEnumerator());
            if (cursor.MoveNext())
                heap.Enqueue(cursor, cursor);
        }
        ArrayBufferWriter<byte> lastKey = new();
        while (heap.TryPeek(out RunCursor? first, out _))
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
        using RecordFile source = _file;
        IEnumerable<(long Start, long End)[]> groups = _runs.Chunk(fanIn);
        (_file, _runs) = (new RecordFile(directory), []);
        foreach ((long Start, long End)[] group in groups)
        {
            long start = _file.Length;
            foreach (StoredRecord record in Merge(source, group))
            {
                token.ThrowIfCancellationRequested();
                _file.Append(record);
            }
            _runs.Add((start, _file.Length));
        }
    }

    private sealed class RunCursor(IEnumerator<StoredRecord> records)
    {
        public StoredRecord Current { get; private set; }

        public bool MoveNext()
        {
            bool hasRecord = records.MoveNext();
            Current = hasRecord ? records.Current : default;
            return hasRecord;
        }
    }

    /// <summary>Orders by key. Among equal keys, the last line comes first.</summary>
    private sealed class CursorOrder : IComparer<RunCursor>
    {
        public int Compare(RunCursor? x, RunCursor? y) =>
            x!.Current.Key.Span.SequenceCompareTo(y!.Current.Key.Span) is not 0 and var order
                ? order
                : y.Current.Line.CompareTo(x.Current.Line);
    }
}
