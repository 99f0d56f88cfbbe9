namespace Regatta.Core;

/// <summary>
/// A range request in etcd's API. Unlike a <c>RangeQuery</c>, it supports sorting, is not paged, and always counts all keys in the range.
/// The records are filtered by the minimum and maximum revisions (0 means no bound), then sorted, then cut off at the limit.
/// </summary>
/// <param name="Limit">The maximum number of records to return. If it is 0 or less, there is no limit.</param>
/// <param name="Revision">The revision to read, or 0 for the latest.</param>
public readonly record struct EtcdRangeQuery(
    KeyRange Keys, long Limit = 0, long Revision = 0, bool KeysOnly = false, bool CountOnly = false)
{
    public long MinModRevision { get; init; }

    public long MaxModRevision { get; init; }

    public long MinCreateRevision { get; init; }

    public long MaxCreateRevision { get; init; }

    public EtcdSortOrder Order { get; init; }

    public EtcdSortTarget SortTarget { get; init; }

    public bool IsInKeyOrder => SortTarget == EtcdSortTarget.Key && Order != EtcdSortOrder.Descending;

    public bool HasFilters => (MinModRevision | MaxModRevision | MinCreateRevision | MaxCreateRevision) != 0;

    public bool Matches(in RecordHeader header) =>
        IsWithin(header.ModRevision, MinModRevision, MaxModRevision)
        && IsWithin(header.CreateRevision, MinCreateRevision, MaxCreateRevision);

    private static bool IsWithin(long revision, long min, long max) => (min == 0 || revision >= min) && (max == 0 || revision <= max);
}

/// <summary>The numbers are stored on disk, and equal those in the protobuf messages.</summary>
public enum EtcdSortOrder : byte
{
    /// <summary>No order was requested. Treated as ascending.</summary>
    Unset = 0,
    Ascending = 1,
    Descending = 2,
}

/// <summary>
/// The sort field of an etcd range request; ties are sorted by key. The numbers are stored on disk, and equal those in the protobuf
/// messages.
/// </summary>
public enum EtcdSortTarget : byte
{
    Key = 0,
    Version = 1,
    CreateRevision = 2,
    ModRevision = 3,
    Value = 4,
}
