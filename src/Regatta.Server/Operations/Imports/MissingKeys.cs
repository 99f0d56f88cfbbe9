using Regatta.Core;
using Regatta.Server.Kv.Reads;

namespace Regatta.Server.Operations.Imports;

/// <summary>
/// Counts the keys of a table that a sorted stream of records lacks. No view stays open between time slices, because the client decides
/// how long the stream takes. Not thread-safe.
/// </summary>
internal sealed class MissingKeys(ITableReader table, ReadScheduler scheduler)
{
    /// <summary>The cost of one step of a cursor, in the units of <see cref="ReadScheduler"/>.</summary>
    private const int StepUnits = 512;

    /// <summary>All keys below this one are counted.</summary>
    private byte[] _next = [];

    /// <summary>The number of the table's keys so far.</summary>
    public long Total { get; private set; }

    /// <summary>How many of those the records lack.</summary>
    public long Count { get; private set; }

    /// <summary>Counts the table's keys up to the page's last key, or all that remain if this is the last page.</summary>
    public ValueTask CompareAsync(IReadOnlyList<LoadedRecord> page, bool isLast, CancellationToken cancellationToken)
    {
        if (page.Count == 0 && !isLast)
            return ValueTask.CompletedTask;
        byte[] end = isLast ? [] : [.. page[^1].Record.Key.Span, 0];
        int index = 0;
        return scheduler.RunAsync(Advance, isLarge: false, cancellationToken);

        bool Advance(long units)
        {
            using ITableView view = table.OpenView();
            using ITableCursor cursor = view.Scan(isLast ? KeyRange.From(_next) : KeyRange.Interval(_next, end));
            while (cursor.MoveNext())
            {
                ReadOnlySpan<byte> key = cursor.Key;
                while (index < page.Count && page[index].Record.Key.Span.SequenceCompareTo(key) < 0)
                    index++;
                Total++;
                if (index == page.Count || !page[index].Record.Key.Span.SequenceEqual(key))
                    Count++;
                units -= StepUnits + key.Length + cursor.Value.Length;
                if (units > 0)
                    continue;
                _next = [.. key, 0];
                return false;
            }

            _next = end;
            return true;
        }
    }
}
