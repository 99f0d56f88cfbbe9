using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Kv.Readers;

/// <summary>Pure functions that merge the reports of several nodes or sites on how clients have reacted to a release.</summary>
internal static class FeedbackSums
{
    /// <summary>Merges the feedback of a site's nodes into one entry per table, or several if the nodes serve different releases.</summary>
    public static IEnumerable<TableFeedback> OfSite(IEnumerable<TableFeedback> ofNodes, bool isPartial) => ofNodes
        .GroupBy(static one => one.Served)
        .Select(same => new TableFeedback(Sum([.. same, new() { IsPartial = isPartial }])) { Served = same.Key })
        .OrderBy(static one => one.Served.Source, StringComparer.Ordinal);

    /// <summary>
    /// Merges several reports of how applications reacted to a release by adding up their counts. In the result,
    /// <see cref="TableFeedback.Served"/>, which would identify the release, is null. <see cref="TableFeedback.Proof"/> is never null.
    /// </summary>
    public static TableFeedback Sum(IReadOnlyList<TableFeedback> all) => new()
    {
        Accepted = (uint)all.Sum(static one => one.Accepted),
        Rejections =
        {
            all.SelectMany(static one => one.Rejections).DistinctBy(static one => one.Application).Take(ApplicationTally.MostRejections),
        },
        Denied = all.Select(static one => one.Denied).FirstOrDefault(static one => one is not null),
        Groups = { all.SelectMany(static one => one.Groups).GroupBy(static one => one.Id, static (_, same) => same.Aggregate(Add)) },
        Proof = all.Select(static one => one.Proof).OfType<ProofCounts>().Aggregate(new ProofCounts(), Add),
        IsPartial = all.Any(static one => one.IsPartial),
        ReadRanges = { KeySpan.Cover(all.SelectMany(static one => one.ReadRanges).Select(KeySpan.Of)) },
    };

    /// <summary>
    /// Returns how many watchers were lost since the release arrived. A watcher is lost if it never reconnected, or if it reconnected and
    /// left again, as in a crash loop. Call this only on the totals of all nodes, because a watcher can reconnect to another node.
    /// </summary>
    public static long Lost(this ReaderGroup group) => Math.Min(group.Gone, Math.Max((long)group.Gone - group.Joined, group.GoneAgain));

    private static ReaderGroup Add(ReaderGroup one, ReaderGroup other) => new()
    {
        Id = one.Id,
        Before = one.Before + other.Before,
        Gone = one.Gone + other.Gone,
        Joined = one.Joined + other.Joined,
        GoneAgain = one.GoneAgain + other.GoneAgain,
        LeftEarly = one.LeftEarly + other.LeftEarly,
        Awaited = one.Awaited + other.Awaited,
        Present = one.Present + other.Present,
        Survived = one.Survived + other.Survived,
    };

    private static ProofCounts Add(ProofCounts one, ProofCounts other) => new()
    {
        Baking = one.Baking + other.Baking,
        Baked = one.Baked + other.Baked,
        Unanswered = one.Unanswered + other.Unanswered,
        Unauthorized = one.Unauthorized + other.Unauthorized,
    };
}
