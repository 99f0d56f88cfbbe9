using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Releases.Feedback;

/// <summary>Adds up the feedback of nodes and sites. Pure.</summary>
internal static class FeedbackSums
{
    /// <summary>One entry per table, or several while the nodes serve different content.</summary>
    public static IEnumerable<TableFeedback> OfSite(IEnumerable<TableFeedback> ofNodes, bool isPartial) => ofNodes
        .GroupBy(static one => one.Served, (served, same) => new TableFeedback(Sum(same)) { Served = served, IsPartial = isPartial })
        .OrderBy(static one => one.Served.Source, StringComparer.Ordinal);

    /// <summary>The result has no <see cref="TableFeedback.Served"/>.</summary>
    public static TableFeedback Sum(IEnumerable<TableFeedback> all) => all.Aggregate(new TableFeedback(), static (sum, one) => new()
    {
        Accepted = sum.Accepted + one.Accepted,
        Rejected = sum.Rejected + one.Rejected,
        Rejection = sum.Rejection.Length > 0 ? sum.Rejection : one.Rejection,
        Watchers = Add(sum.Watchers, one.Watchers),
        WatchersAtWorst = Add(sum.WatchersAtWorst, one.WatchersAtWorst),
        IsPartial = sum.IsPartial || one.IsPartial,
    });

    /// <summary>
    /// How many of the watchers from before the release have no replacement, or had one that left again, as in a crash loop. Apply this to
    /// a sum: a watcher may return at another node.
    /// </summary>
    public static long Lost(this WatcherCounts counts) =>
        Math.Min(counts.Gone, Math.Max((long)counts.Gone - counts.Joined, counts.GoneAgain));

    private static WatcherCounts? Add(WatcherCounts? one, WatcherCounts? other) => one is null || other is null ? one ?? other : new()
    {
        Before = one.Before + other.Before,
        Gone = one.Gone + other.Gone,
        Joined = one.Joined + other.Joined,
        GoneAgain = one.GoneAgain + other.GoneAgain,
    };
}
