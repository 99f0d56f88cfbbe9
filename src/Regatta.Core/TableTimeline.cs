using System.Collections.Immutable;

namespace Regatta.Core;

/// <summary>
/// The outline of a table's history: where it begins, where it ends, and which recoveries it has gone through. It answers the one question
/// of sessions, watches and listings: does the table still have what a client has seen? See tla/ClientHistories.tla.
/// </summary>
/// <param name="ForcedEpoch">The <see cref="SiteEpoch.GetRank">rank</see> of the latest forced promotion in the history, or 0.</param>
/// <param name="Revision">The newest revision.</param>
/// <param name="Break">The latest history break.</param>
public readonly record struct TableTimeline(Incarnation Incarnation, long ForcedEpoch, long Revision, HistoryBreak Break)
{
    /// <summary>The revision at which a restored or recreated table begins, or 0. Earlier ones belong to another table.</summary>
    public long FirstRevision { get; init; }

    /// <summary>The latest forced promotions in this site's history, oldest first.</summary>
    public ImmutableArray<PromotionMark> Promotions { get => field.IsDefault ? [] : field; init; }

    /// <summary>Whether this copy is still being fetched. It then has no history of its own, which could outrank another.</summary>
    public bool IsIncomplete { get; init; }

    /// <param name="changelog">Is read only for a position with a hash, or one that is older than the last two breaks.</param>
    public PositionVerdict Judge(in ClientPosition position, IChainHashReader changelog)
    {
        if (position.Epoch > ForcedEpoch)
            return PositionVerdict.Ahead;
        if (position.Incarnation is { } incarnation && incarnation != Incarnation)
            return PositionVerdict.OtherTable;
        if (Break.Skips(position.Revision))
            return PositionVerdict.Discarded;
        if (MatchesChain(position, changelog) is { } matches)
            return matches ? PositionVerdict.Present : PositionVerdict.Discarded;
        if (IsOutranked(position) || IsInLostTable(position) || Break.HasSkipped(position.Revision, changelog) != false)
            return PositionVerdict.Discarded;
        return position.Revision > Revision ? PositionVerdict.Ahead : PositionVerdict.Present;
    }

    /// <summary>Whether a client at a position before the latest break can keep what it has, if only promotions have followed.</summary>
    public bool HasKept(in ClientPosition position, IChainHashReader changelog) =>
        position.IsUnambiguous && position.Revision >= FirstRevision && Judge(position, changelog) == PositionVerdict.Present;

    /// <returns>Null if the client or the changelog lacks the hash.</returns>
    private bool? MatchesChain(in ClientPosition position, IChainHashReader changelog)
    {
        if (position.Chain is not { } chain || position.Revision == 0 || position.Revision > Revision)
            return null;
        ChainHashLookup own = changelog.ReadChainHash(position.Revision);
        return own.Found ? own.Chain == chain : null;
    }

    /// <summary>
    /// Whether the position comes from a former leader site whose revisions have jumped past the break that replaced them. Such a revision
    /// looks like one of this table's, or like a future one.
    /// </summary>
    private bool IsOutranked(in ClientPosition position)
    {
        if (IsIncomplete || position.Epoch is not { } epoch || epoch >= ForcedEpoch)
            return false;
        // The promotions cannot tell if the table is ahead of the catalogue, or if their record lacks the clock's revision.
        if (Break.Revision > 0 && position.Revision >= Break.Revision)
            return true;
        if (epoch > 0 && !Promotions.Any(promotion => promotion.Rank == epoch))
            return true;
        PromotionMark next = Promotions.FirstOrDefault(promotion => promotion.Rank > epoch);
        return next.ClockRevision > 0 && position.Revision >= Math.Max(next.ClockRevision, HistoryBreak.MinTargetRevision);
    }

    /// <summary>
    /// A leader site that starts from older copies of its disks can use the incarnation of a lost table again. The new table then starts
    /// above the position. A bare revision names no table, and can mean the history that a restored table has brought along.
    /// </summary>
    private bool IsInLostTable(in ClientPosition position) =>
        position.Epoch is not null && position.Revision > 0 && position.Revision < Math.Min(FirstRevision, Break.Revision);
}

/// <param name="Rank">The <see cref="SiteEpoch.GetRank">rank</see> of a forced promotion.</param>
/// <param name="ClockRevision">Earlier writes lie below it, and the promotion's breaks do not. 0 if it is unknown.</param>
public readonly record struct PromotionMark(long Rank, long ClockRevision);
