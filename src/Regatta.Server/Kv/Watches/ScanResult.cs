using System.Collections.Immutable;
using Regatta.Server.Events;

namespace Regatta.Server.Kv.Watches;

/// <summary>A revision that has events for a watch.</summary>
/// <param name="Events">All of those events, or none if the watch must read the revision itself.</param>
internal readonly record struct ScanMatch(WatchedRevision Revision, ImmutableArray<WatchEvent> Events);

/// <summary>The revisions that change a watch's keys, between its position and <see cref="End"/>. Not thread-safe.</summary>
/// <param name="matches">In revision order. Other watches share the list, so it must not change.</param>
/// <param name="first">The index of the first match that belongs to this watch.</param>
internal sealed class ScanResult(IReadOnlyList<ScanMatch> matches, int first, WatchPosition end)
{
    // Reading a whole page is cheaper than seeking to each match if at least one revision in this many matches.
    public const int DenseRatio = 8;

    private int _next = first;

    /// <summary>The position after the last revision that was scanned.</summary>
    public WatchPosition End => end;

    /// <summary>Whether more matches follow closely on the one that <see cref="FindMatch"/> has returned.</summary>
    public bool IsDense =>
        _next + DenseRatio < matches.Count
        && matches[_next + DenseRatio].Revision.Number - matches[_next].Revision.Number <= DenseRatio * DenseRatio;

    /// <summary>Returns the first match at or after a revision, or null if there is none. The revision must never decrease.</summary>
    public ScanMatch? FindMatch(long revision)
    {
        while (_next < matches.Count && matches[_next].Revision.Number < revision)
            _next++;
        return _next < matches.Count ? matches[_next] : null;
    }
}
