using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Kv.Readers;

/// <summary>A half-open range of keys that owns its bytes, and is compared by value.</summary>
/// <param name="End">The exclusive end, or empty if the range is unbounded.</param>
internal readonly record struct KeySpan(ByteString Start, ByteString End)
{
    // A site's health report lists the key ranges that clients read in each staged table. These limits keep the report small.
    private const int MostRanges = 16;
    private const int MostKeyBytes = 64;

    private static readonly Comparer<ByteString> KeyOrder =
        Comparer<ByteString>.Create(static (one, other) => one.Span.SequenceCompareTo(other.Span));

    public static KeySpan Of(KeyRange keys)
    {
        if (!keys.IsSingle)
            return new(ByteString.CopyFrom(keys.Start.Span), ByteString.CopyFrom(keys.End.Span));
        byte[] next = [.. keys.Start.Span, 0];
        return new(WireBytes.Bytes(next.AsMemory(..^1)), WireBytes.Bytes(next));
    }

    public static KeySpan Of(ReadRange range) => new(range.Start, range.End);

    /// <summary>
    /// Returns a compact list of ranges that covers all the given spans. Long boundary keys are shortened. If there are too many ranges,
    /// the closest neighbours (those with the longest common prefix) are merged.
    /// </summary>
    public static IEnumerable<ReadRange> Cover(IEnumerable<KeySpan> spans)
    {
        List<KeySpan> apart = [];
        foreach (KeySpan span in spans.Select(Shorten).Distinct().OrderBy(static one => one.Start, KeyOrder))
        {
            if (apart is not [.., var last] || !last.Contains(span.Start))
                apart.Add(span);
            else if (span.End.IsEmpty || !last.Contains(span.End))
                apart[^1] = last with { End = span.End };
        }

        int[] firsts = [.. Enumerable.Range(0, apart.Count)
            .OrderBy(at => at == 0 ? -1 : apart[at - 1].End.Span.CommonPrefixLength(apart[at].Start.Span)).Take(MostRanges).Order()];
        return firsts.Zip(
            firsts.Skip(1).Append(apart.Count), (first, next) => new ReadRange { Start = apart[first].Start, End = apart[next - 1].End });
    }

    /// <summary>Returns the keys that lie outside all the given ranges.</summary>
    public static ByteString[] Outside(IEnumerable<ReadRange> ranges, IEnumerable<ByteString> keys)
    {
        KeySpan[] spans = [.. ranges.Select(Of).Distinct()];
        return [.. keys.Where(key => !spans.Any(span => span.Contains(key)))];
    }

    public bool Contains(ByteString key) => KeyOrder.Compare(key, Start) >= 0 && (End.IsEmpty || KeyOrder.Compare(key, End) < 0);

    /// <summary>Returns the index range of the sorted keys that lie within this span. The range is empty if <c>First >= End</c>.</summary>
    public (int First, int End) Find(ByteString[] sorted)
    {
        return (Position(Start), End.IsEmpty ? sorted.Length : Position(End));

        int Position(ByteString key) => Array.BinarySearch(sorted, key, KeyOrder) is var at && at < 0 ? ~at : at;
    }

    private static KeySpan Shorten(KeySpan span) => new(
        span.Start.Length > MostKeyBytes ? WireBytes.Bytes(span.Start.Memory[..MostKeyBytes]) : span.Start,
        span.End.Length > MostKeyBytes ? WireBytes.Bytes(KeyRange.WithPrefix(span.End.Memory[..MostKeyBytes]).End) : span.End);
}
