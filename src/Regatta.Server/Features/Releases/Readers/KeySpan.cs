using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Features.Releases.Readers;

/// <summary>A half-open range of keys that owns its bytes, and is compared by value.</summary>
/// <param name="End">The exclusive end, or empty if the range is unbounded.</param>
internal readonly record struct KeySpan(ByteString Start, ByteString End)
{
    // A site's health report lists the key ranges that clients read in each staged table. These limits keep the report small.
    private const int MaxReportedRanges = 16;
    private const int MaxBoundaryKeyBytes = 64;

    private static readonly Comparer<ByteString> KeyOrder =
        Comparer<ByteString>.Create(static (left, right) => left.Span.SequenceCompareTo(right.Span));

    public static KeySpan From(KeyRange keys)
    {
        if (!keys.IsSingle)
            return new(ByteString.CopyFrom(keys.Start.Span), ByteString.CopyFrom(keys.End.Span));
        byte[] next = [.. keys.Start.Span, 0];
        return new(WireBytes.Wrap(next.AsMemory(..^1)), WireBytes.Wrap(next));
    }

    public static KeySpan From(ReadRange range) => new(range.Start, range.End);

    /// <summary>
    /// Returns a compact list of ranges that covers all the given spans. Long boundary keys are shortened. If there are too many ranges,
    /// the closest neighbours (those with the longest common prefix) are merged.
    /// </summary>
    public static IEnumerable<ReadRange> CoveringRanges(IEnumerable<KeySpan> spans)
    {
        List<KeySpan> disjoint = [];
        foreach (KeySpan span in spans.Select(Shorten).Distinct().OrderBy(static range => range.Start, KeyOrder))
        {
            if (disjoint is not [.., var last] || !last.Contains(span.Start))
                disjoint.Add(span);
            else if (span.End.IsEmpty || !last.Contains(span.End))
                disjoint[^1] = last with { End = span.End };
        }

        int[] startIndexes = [.. Enumerable.Range(0, disjoint.Count)
            .OrderBy(index => index == 0 ? -1 : disjoint[index - 1].End.Span.CommonPrefixLength(disjoint[index].Start.Span))
            .Take(MaxReportedRanges).Order()];
        return startIndexes.Zip(
            startIndexes.Skip(1).Append(disjoint.Count),
            (first, next) => new ReadRange { Start = disjoint[first].Start, End = disjoint[next - 1].End });
    }

    public static ByteString[] KeysOutside(IEnumerable<ReadRange> ranges, IEnumerable<ByteString> keys)
    {
        KeySpan[] spans = [.. ranges.Select(From).Distinct()];
        return [.. keys.Where(key => !spans.Any(span => span.Contains(key)))];
    }

    public bool Contains(ByteString key) => KeyOrder.Compare(key, Start) >= 0 && (End.IsEmpty || KeyOrder.Compare(key, End) < 0);

    /// <summary>Returns the index range of the sorted keys that lie within this span. The range is empty if <c>First >= End</c>.</summary>
    public (int First, int End) FindIndexRange(ByteString[] sorted)
    {
        return (LowerBound(Start), End.IsEmpty ? sorted.Length : LowerBound(End));

        int LowerBound(ByteString key) => Array.BinarySearch(sorted, key, KeyOrder) is var index && index < 0 ? ~index : index;
    }

    private static KeySpan Shorten(KeySpan span) => new(
        span.Start.Length > MaxBoundaryKeyBytes ? WireBytes.Wrap(span.Start.Memory[..MaxBoundaryKeyBytes]) : span.Start,
        span.End.Length > MaxBoundaryKeyBytes ? WireBytes.Wrap(KeyRange.WithPrefix(span.End.Memory[..MaxBoundaryKeyBytes]).End) : span.End);
}
