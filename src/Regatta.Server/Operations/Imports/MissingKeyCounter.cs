using Regatta.Core;
using Regatta.Server.Kv.Reads;

namespace Regatta.Server.Operations.Imports;

/// <summary>
/// Counts the keys of a table that a sorted stream of records lacks. Keys with a lease do not count, because no export has them. No view
/// stays open between time slices, because the client decides how long the stream takes. Not thread-safe.
/// </summary>
internal sealed class MissingKeyCounter(ITableReader table, ReadScheduler scheduler)
{
    /// <summary>The cost of one step of a cursor, in the units of <see cref="ReadScheduler"/>.</summary>
    private const int WorkUnitsPerKey = 512;

    /// <summary>All keys below this one are counted.</summary>
    private byte[] _nextKey = [];

    public long ScannedKeyCount { get; private set; }

    public long MissingCount { get; private set; }

    /// <summary>Counts the table's keys up to the page's last key, or all that remain if this is the last page.</summary>
    public ValueTask CountThroughPageAsync(IReadOnlyList<ImportedRecord> page, bool isLast, CancellationToken cancellationToken)
    {
        if (page.Count == 0 && !isLast)
            return ValueTask.CompletedTask;
        byte[] end = isLast ? [] : [.. page[^1].Record.Key.Span, 0];
        int index = 0;
        return scheduler.RunAsync(Advance, isLarge: false, cancellationToken);

        bool Advance(long units)
        {
            using ITableView view = table.OpenView();
            using ITableCursor cursor = view.Scan(isLast ? KeyRange.From(_nextKey) : KeyRange.Interval(_nextKey, end));
            while (cursor.MoveNext())
            {
                ReadOnlySpan<byte> key = cursor.Key;
                while (index < page.Count && page[index].Record.Key.Span.SequenceCompareTo(key) < 0)
                    index++;
                if (cursor.Header.LeaseId == 0)
                    Count(isMissing: index == page.Count || !page[index].Record.Key.Span.SequenceEqual(key));
                units -= WorkUnitsPerKey + key.Length + cursor.ValueLength;
                if (units > 0)
                    continue;
                _nextKey = [.. key, 0];
                return false;
            }

            _nextKey = end;
            return true;
        }
    }

    private void Count(bool isMissing)
    {
        ScannedKeyCount++;
        if (isMissing)
            MissingCount++;
    }
}
