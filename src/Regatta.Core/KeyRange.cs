namespace Regatta.Core;

/// <summary>
/// The keys that a request applies to: a single key, an open-ended range, or the interval [start, end). Keys are compared as unsigned
/// bytes. An interval that ends before its start is empty.
/// </summary>
public readonly struct KeyRange
{
    private KeyRange(ReadOnlyMemory<byte> start, ReadOnlyMemory<byte> end, KeyRangeKind kind)
    {
        Start = start;
        End = end;
        Kind = kind;
    }

    public KeyRangeKind Kind { get; }

    public ReadOnlyMemory<byte> Start { get; }

    /// <summary>End of the range (exclusive); only valid for <see cref="KeyRangeKind.Interval"/>.</summary>
    public ReadOnlyMemory<byte> End { get; }

    public bool IsSingle => Kind == KeyRangeKind.Single;

    public bool IsEmpty => Kind == KeyRangeKind.Interval && Start.Span.SequenceCompareTo(End.Span) >= 0;

    public static KeyRange Single(ReadOnlyMemory<byte> key) => new(key, default, KeyRangeKind.Single);

    public static KeyRange From(ReadOnlyMemory<byte> start) => new(start, default, KeyRangeKind.From);

    public static KeyRange Interval(ReadOnlyMemory<byte> start, ReadOnlyMemory<byte> end) => new(start, end, KeyRangeKind.Interval);

    /// <summary>
    /// Returns the range of all keys with the given prefix. For an empty prefix, the range starts at the smallest valid key, which is a
    /// single zero byte.
    /// </summary>
    public static KeyRange WithPrefix(ReadOnlyMemory<byte> prefix)
    {
        int last = prefix.Span.LastIndexOfAnyExcept((byte)0xFF);
        if (last < 0)
            return From(prefix.IsEmpty ? new byte[1] : prefix);
        byte[] end = prefix[..(last + 1)].ToArray();
        end[last]++;
        return Interval(prefix, end);
    }

    /// <summary>
    /// Converts a request's key and range end, as in etcd: an empty range end means one key, and a single zero byte means all keys from the
    /// given key on.
    /// </summary>
    public static KeyRange FromWire(ReadOnlyMemory<byte> key, ReadOnlyMemory<byte> rangeEnd) => rangeEnd.Length switch
    {
        0 => Single(key),
        1 when rangeEnd.Span[0] == 0 => From(key),
        _ => Interval(key, rangeEnd),
    };

    public bool Contains(ReadOnlySpan<byte> key) => Kind switch
    {
        KeyRangeKind.Single => key.SequenceEqual(Start.Span),
        KeyRangeKind.From => key.SequenceCompareTo(Start.Span) >= 0,
        _ => key.SequenceCompareTo(Start.Span) >= 0 && key.SequenceCompareTo(End.Span) < 0,
    };

    /// <summary>Do not call it with single-key ranges.</summary>
    internal KeyRange Union(KeyRange other)
    {
        ReadOnlyMemory<byte> start = other.Start.Span.SequenceCompareTo(Start.Span) < 0 ? other.Start : Start;
        if (Kind == KeyRangeKind.From || other.Kind == KeyRangeKind.From)
            return From(start);
        return Interval(start, other.End.Span.SequenceCompareTo(End.Span) > 0 ? other.End : End);
    }

    /// <summary>An open end is the greatest. Do not call it with single-key ranges.</summary>
    internal int CompareEnd(KeyRange other)
    {
        if (Kind == other.Kind)
            return End.Span.SequenceCompareTo(other.End.Span);
        if (Kind == KeyRangeKind.From)
            return 1;
        return -1;
    }

    public KeyRange StartingAt(ReadOnlyMemory<byte> start) => Kind == KeyRangeKind.From ? From(start) : Interval(start, End);
}

public enum KeyRangeKind : byte
{
    Single = 0,
    From = 1,
    Interval = 2,
}
