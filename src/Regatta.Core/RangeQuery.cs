using System.Collections.Immutable;

namespace Regatta.Core;

/// <summary>A read of one key or a range. Filters and limit are unset if 0; filters are applied before the limit.</summary>
/// <param name="Limit">Maximum number of records in the answer, over all pages.</param>
public readonly record struct RangeQuery(
    KeyRange Keys,
    long Limit,
    bool KeysOnly,
    bool CountOnly,
    long MinModRevision = 0,
    long MaxModRevision = 0,
    long MinCreateRevision = 0,
    long MaxCreateRevision = 0);

/// <summary>One page of the result of a range query.</summary>
/// <param name="More">At least one more matching record exists after this page.</param>
/// <param name="Count">Records in this page; with CountOnly all that match, capped by the limit.</param>
public sealed record RangePage(ImmutableArray<KeyRecord> Records, bool More, long Count);
