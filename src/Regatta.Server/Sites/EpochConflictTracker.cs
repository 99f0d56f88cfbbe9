using Regatta.Core;

namespace Regatta.Server.Sites;

/// <summary>
/// Remembers that another site cannot follow this leader site until it begins a new epoch. While that is so,
/// <c>regatta site promote --force</c> is not taken for a repeated command. Thread-safe.
/// </summary>
internal sealed class EpochConflictTracker(SiteLeadership leadership, TimeProvider time)
{
    public const string Advice = "run `regatta site promote --force` at the leader site";

    private static readonly TimeSpan ConflictTtl = TimeSpan.FromMinutes(2);

    private volatile Conflict? _latest;

    /// <summary>A description for the operator, or null if there is no conflict.</summary>
    public string? Message => Current?.Message;

    /// <summary>The number that a new epoch must exceed, or 0.</summary>
    public long RivalEpoch => Current?.RivalEpoch ?? 0;

    private Conflict? Current =>
        _latest is { } latest && leadership.IsLeaderSite && latest.LocalEpoch == leadership.LatestEpoch
            && time.GetElapsedTime(latest.SeenAt) < ConflictTtl
            ? latest
            : null;

    /// <param name="rivalEpoch">Must come from a trusted site.</param>
    public void Record(string message, long rivalEpoch = 0) =>
        _latest = new Conflict(message, Math.Max(rivalEpoch, RivalEpoch), leadership.LatestEpoch, time.GetTimestamp());

    private sealed record Conflict(string Message, long RivalEpoch, SiteEpoch LocalEpoch, long SeenAt);
}
