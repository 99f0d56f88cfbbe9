using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>
/// Derives a count from a known one: <c>known + created - deleted - skipped</c>. The changelog has the keys that were created and deleted
/// between the two revisions, and a scan finds those that a later start skips. Not thread-safe.
/// </summary>
/// <param name="start">The new start, which lies in the known range. The end stays the same.</param>
internal sealed class CountCorrection(ITableView view, ITableReader table, KnownCount known, ReadOnlyMemory<byte> start) : IDisposable
{
    private const int PageBytes = 16 << 10;

    private readonly long _last = Math.Max(known.Revision, view.Revision);
    private readonly int _direction = Math.Sign(view.Revision - known.Revision);

    // Null once all changes are included. A read of only some parts could skip an unbounded number of others.
    private IChangeReader? _changes =
        known.Revision == view.Revision ? null : table.OpenChanges(Math.Min(known.Revision, view.Revision) + 1, ChangeParts.All);
    private ITableCursor? _skipped;

    public KnownCount Known => known;

    /// <summary>The result, once <see cref="Advance"/> has returned true. Null if the changes were compacted.</summary>
    public long? Count { get; private set; } = known.Count;

    /// <returns>True if the correction has ended.</returns>
    public bool Advance(ref ScanWork work)
    {
        while (Count is not null && !work.IsUsedUp)
        {
            if (_changes is not null)
            {
                ReadChanges(_changes, ref work);
                continue;
            }

            _skipped ??= view.Scan(KeyRange.Interval(known.Keys.Start, start));
            if (!_skipped.MoveNextKey(out int bytes))
                return true;
            work.Skip(bytes);
            Count--;
        }

        return Count is null;
    }

    public void Dispose() => _skipped?.Dispose();

    private void ReadChanges(IChangeReader changes, ref ScanWork work)
    {
        // A view can show a write just before the store publishes its revision, and only then does the reader return it.
        bool isPublished = table.Revision >= _last;
        work.Find();
        switch (changes.Read(PageBytes))
        {
            case ChangelogRead.Records { Items: var parts }:
                foreach (StoredChange part in parts)
                {
                    work.Examine(0, part.Record.Length);
                    if (part.Revision > _last)
                        _changes = null;
                    else
                        Count += _direction * Growth(part);
                }

                break;
            case ChangelogRead.CaughtUp when isPublished:
                _changes = null;
                break;
            case ChangelogRead.Compacted:
                Count = null;
                break;
        }
    }

    private int Growth(StoredChange part) =>
        part.Part == 0 ? ChangeCodec.Read(part.Record).Changes.Sum(Growth)
        : ChangeCodec.IsWanted(part.Part, part.Record.Span, ChangeParts.RemovedKeys)
            ? -ChangeCodec.ReadRemovedKeys(part.Record).Keys.Count(removed => known.Keys.Contains(removed.Key.Span))
            : 0;

    private int Growth(Change change) => change switch
    {
        Change.Put { Replaced: 0 } put when known.Keys.Contains(put.Key.Span) => 1,
        Change.Delete delete when known.Keys.Contains(delete.Key.Span) => -1,
        _ => 0,
    };
}
