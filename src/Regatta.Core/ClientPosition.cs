namespace Regatta.Core;

/// <summary>What a client has seen of a table. A part is null if the client did not send it.</summary>
/// <param name="Revision">The last revision of which the client has seen anything.</param>
public readonly record struct ClientPosition(long Revision)
{
    /// <summary>The <see cref="SiteEpoch.GetRank">rank</see> of the latest forced promotion that the client has seen, or 0.</summary>
    public long? Epoch { get; init; }

    public Incarnation? Incarnation { get; init; }

    /// <summary>The hash of the history up to <see cref="Revision"/>.</summary>
    public ChainHash? Chain { get; init; }

    /// <summary>
    /// Whether only one history can have this position. Two leader sites can use the same revision, but only after a history break.
    /// </summary>
    public bool IsUnambiguous => Epoch is not null || Chain is not null || Revision < HistoryBreak.MinTargetRevision;
}

/// <summary>Whether a table has what a client has seen.</summary>
public enum PositionVerdict
{
    Present,

    /// <summary>This copy of the table lacks the position's revision or epoch. It can still arrive.</summary>
    Ahead,

    /// <summary>A recovery discarded the position, or the changelog is too short to rule that out.</summary>
    Discarded,

    /// <summary>The position is in another table of that name, or in another deployment.</summary>
    OtherTable,
}
