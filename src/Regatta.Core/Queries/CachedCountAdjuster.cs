using Regatta.Core.Changes;

namespace Regatta.Core.Queries;

/// <summary>
/// Derives a count from a known one: <c>known + created - deleted - skipped</c>. The changelog has the keys that were created and deleted
/// between the two revisions, and a scan finds those that a later start skips. Not thread-safe.
/// </summary>
/// <param name="start">The new start, which lies in the known range. The end stays the same.</param>
internal sealed class CachedCountAdjuster(ITableView view, ITableReader table, CachedKeyCount baseline, ReadOnlyMemory<byte> start)
    : IDisposable
{
    private const int ChangelogPageBytes = 16 << 10;

    private readonly long _endRevision = Math.Max(baseline.Revision, view.Revision);
    private readonly int _revisionDirection = Math.Sign(view.Revision - baseline.Revision);

    // Null once all changes are included. A read of only some parts could skip an unbounded number of others.
    private IChangeReader? _changes = baseline.Revision == view.Revision
        ? null
        : table.OpenChanges(Math.Min(baseline.Revision, view.Revision) + 1, ChangeParts.AllWithoutLargeValues);
    private ITableCursor? _skippedKeys;

    public CachedKeyCount Baseline => baseline;

    /// <summary>The result, once <see cref="Advance"/> has returned true. Null if the changes were compacted.</summary>
    public long? Count { get; private set; } = baseline.Count;

    public bool Advance(ref ScanBudget work)
    {
        while (Count is not null && !work.IsExhausted)
        {
            if (_changes is not null)
            {
                ReadChanges(_changes, ref work);
                continue;
            }

            _skippedKeys ??= view.Scan(KeyRange.Interval(baseline.Keys.Start, start));
            CursorStep step = _skippedKeys.Advance(isKeyOnly: true, out long bytes);
            if (step == CursorStep.End)
                return true;
            work.ChargeSkip(bytes);
            Count -= step == CursorStep.Record ? 1 : 0;
        }

        return Count is null;
    }

    public void Dispose() => _skippedKeys?.Dispose();

    private void ReadChanges(IChangeReader changes, ref ScanBudget work)
    {
        // A view can show a write just before the store publishes its revision, and only then does the reader return it.
        bool isPublished = table.Revision >= _endRevision;
        work.ChargeSeek();
        switch (changes.Read(ChangelogPageBytes))
        {
            case ChangelogRead.Records { Items: var parts }:
                foreach (StoredChange part in parts)
                {
                    work.ChargeRecord(part.Record.Length);
                    if (part.Revision > _endRevision)
                        _changes = null;
                    else
                        Count += _revisionDirection * KeyCountDelta(part);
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

    private int KeyCountDelta(StoredChange part)
    {
        if (part.Part == 0)
            return ChangeCodec.Read(part.Record).Changes.Sum(KeyCountDelta);
        if (!ChangeCodec.MatchesFilter(part.Part, part.Record.Span, ChangeParts.WithRemovedKeys))
            return 0;
        return -ChangeCodec.ReadRemovedKeys(part.Record).Keys.Count(removed => baseline.Keys.Contains(removed.Key.Span));
    }

    private int KeyCountDelta(Change change) => change switch
    {
        Change.Put { PrevModRevision: 0 } put when baseline.Keys.Contains(put.Key.Span) => 1,
        Change.Delete delete when baseline.Keys.Contains(delete.Key.Span) => -1,
        _ => 0,
    };
}
