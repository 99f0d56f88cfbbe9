using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Features.Releases.Readers;

internal static class ReleaseFeedbackMerger
{
    /// <summary>Merges the feedback of a site's nodes into one entry per table, or several if the nodes serve different releases.</summary>
    public static IEnumerable<TableFeedback> MergeNodes(IEnumerable<TableFeedback> nodeReports, bool isPartial) => nodeReports
        .GroupBy(static report => report.Served)
        .Select(group => new TableFeedback(Sum([.. group, new() { IsPartial = isPartial }])) { Served = group.Key })
        .OrderBy(static report => report.Served.Source, StringComparer.Ordinal);

    /// <summary>In the result, <c>Served</c> is null, and <c>Proof</c> is never null.</summary>
    public static TableFeedback Sum(IReadOnlyList<TableFeedback> reports) => new()
    {
        Accepted = (uint)reports.Sum(static report => report.Accepted),
        Rejections =
        {
            reports.SelectMany(static item => item.Rejections).DistinctBy(static item => item.Application)
                .Take(ReleaseAckTracker.MaxRejections),
        },
        Denied = reports.Select(static item => item.Denied).FirstOrDefault(static item => item is not null),
        Groups =
        {
            reports.SelectMany(static item => item.Groups).GroupBy(static item => item.Id, static (_, group) => group.Aggregate(Merge)),
        },
        Proof = reports.Select(static report => report.Proof).OfType<ProofCounts>().Aggregate(new ProofCounts(), Add),
        IsPartial = reports.Any(static report => report.IsPartial),
        ReadRanges = { KeySpan.CoveringRanges(reports.SelectMany(static report => report.ReadRanges).Select(KeySpan.From)) },
    };

    /// <summary>
    /// Returns how many watchers were lost since the release arrived. A watcher is lost if it never reconnected, or if it reconnected and
    /// left again, as in a crash loop. Call this only on the totals of all nodes, because a watcher can reconnect to another node.
    /// </summary>
    public static long LostWatcherCount(this ReaderGroup group) =>
        Math.Min(group.Gone, Math.Max((long)group.Gone - group.Joined, group.GoneAgain));

    private static ReaderGroup Merge(ReaderGroup left, ReaderGroup right) => new()
    {
        Id = left.Id,
        Before = left.Before + right.Before,
        Gone = left.Gone + right.Gone,
        Joined = left.Joined + right.Joined,
        GoneAgain = left.GoneAgain + right.GoneAgain,
        LeftEarly = left.LeftEarly + right.LeftEarly,
        Awaited = left.Awaited + right.Awaited,
        Present = left.Present + right.Present,
        Survived = left.Survived + right.Survived,
    };

    private static ProofCounts Add(ProofCounts left, ProofCounts right) => new()
    {
        Baking = left.Baking + right.Baking,
        Baked = left.Baked + right.Baked,
        Unanswered = left.Unanswered + right.Unanswered,
        Unauthorized = left.Unauthorized + right.Unauthorized,
    };
}
