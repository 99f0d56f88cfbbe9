using System.Collections.Immutable;

namespace Regatta.Core;

/// <summary>
/// A request to read one key or a range. The minimum and maximum revisions filter the records before the limit is applied. Set them to 0
/// for no filtering.
/// </summary>
/// <param name="Limit">The maximum number of records across all pages, or 0 for no limit.</param>
public readonly record struct RangeQuery(
    KeyRange Keys,
    long Limit,
    bool KeysOnly,
    bool CountOnly,
    long MinModRevision = 0,
    long MaxModRevision = 0,
    long MinCreateRevision = 0,
    long MaxCreateRevision = 0)
{
    public bool IsUnfilteredRangeCount =>
        CountOnly && !Keys.IsSingle && (Limit | MinModRevision | MaxModRevision | MinCreateRevision | MaxCreateRevision) == 0;
}

/// <param name="More">At least one more matching record exists after this page.</param>
/// <param name="Count">
/// The number of records in this page. For a count-only query, the total number of matches, up to the query's limit.
/// </param>
public sealed record RangePage(ImmutableArray<KeyRecord> Records, bool More, long Count);
