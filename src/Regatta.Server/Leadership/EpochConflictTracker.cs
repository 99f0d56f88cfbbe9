using Regatta.Core;

namespace Regatta.Server.Leadership;

/// <summary>
/// Remembers that another site or a client cannot follow the leader site until it begins a new epoch. While that is so,
/// <c>regatta site promote --force</c> is not taken for a repeated command. Thread-safe.
/// </summary>
internal sealed class EpochConflictTracker(SiteLeadership leadership, TimeProvider time)
{
    public const string Advice = "run `regatta site promote --force` at the leader site";

    private static readonly TimeSpan ConflictTtl = TimeSpan.FromMinutes(2);

    private volatile Conflict? _latest;
    private volatile Conflict? _unknownHistory;

    /// <summary>A description for the operator, or null if there is no conflict with a site.</summary>
    public string? Message => Current?.Message;

    /// <summary>The conflict with a client, or null. A follower site can have one, too.</summary>
    public Conflict? UnknownHistory => KeepIfRecent(_unknownHistory);

    /// <summary>The number that a new epoch must exceed, or 0.</summary>
    public long RivalEpoch => Current?.RivalEpoch ?? 0;

    private Conflict? Current => leadership.IsLeaderSite ? KeepIfRecent(_latest) : null;

    /// <param name="rivalEpoch">Must come from a trusted site.</param>
    public void Record(string message, long rivalEpoch = 0) =>
        _latest = new Conflict(message, Math.Max(rivalEpoch, RivalEpoch), leadership.LatestEpoch, time.GetTimestamp());

    /// <summary>Records nothing that the client has sent, because anybody can forge a session token.</summary>
    public void RecordUnknownHistory() => _unknownHistory = new Conflict(
        "a client has seen a forced promotion or another recovery that the leader site does not know of, and is being refused",
        RivalEpoch: 0, leadership.LatestEpoch, time.GetTimestamp());

    private Conflict? KeepIfRecent(Conflict? conflict) =>
        conflict?.LocalEpoch == leadership.LatestEpoch && time.GetElapsedTime(conflict.SeenAt) < ConflictTtl ? conflict : null;

    /// <param name="LocalEpoch">The latest epoch that this node knew. The conflict ends with it.</param>
    internal sealed record Conflict(string Message, long RivalEpoch, SiteEpoch LocalEpoch, long SeenAt);
}
