using Google.Protobuf;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Features.Releases.Readers;

/// <summary>
/// Determines which of the clients that read a table are affected by a release, and how long a node monitors them for crashes. Immutable.
/// </summary>
/// <param name="changedKeys">The keys that the release changes, sorted.</param>
/// <param name="effectiveKeys">The changed keys that no later hotfix overrides.</param>
/// <param name="ring">The ring that this node's site belongs to.</param>
internal sealed class ReleaseScope(ByteString[] changedKeys, ByteString[] effectiveKeys, ReleasePlan plan, RingPlan ring)
{
    // Observe readers at least this long, even if the plan sets no bake time, so that a bad release has time to crash them.
    private const ulong MinObservationMs = 2_000;
    private const ulong MinGraceMs = 4_000;
    private const ulong MaxGraceMs = 60_000;

    // To keep its reports small, a node reports on clients in groups, chosen by a hash of the key range that each client reads. This is the
    // maximum number of groups. A prime reduces collisions.
    private const int MaxReaderGroups = 1021;

    /// <summary>How long a reader must keep running after it has received the release.</summary>
    public TimeSpan BakeTime { get; } = TimeSpan.FromMilliseconds((long)Math.Max(ring.BakeMs, MinObservationMs));

    /// <summary>
    /// How long a watcher can stay disconnected before it is presumed to have crashed. This is a quarter of the plan's longest bake time,
    /// clamped to between 4 and 60 seconds. A new watcher's arrival or departure is counted only if it has stayed for at least half of this
    /// time.
    /// </summary>
    public TimeSpan ReconnectGracePeriod { get; } =
        TimeSpan.FromMilliseconds((long)Math.Clamp(plan.Rings.Max(static ringPlan => ringPlan.BakeMs) / 4, MinGraceMs, MaxGraceMs));

    /// <summary>Whether the release changes any key in the given range. Keys that a later hotfix overrides do not count.</summary>
    public bool Affects(KeySpan keys) => keys.FindIndexRange(effectiveKeys) is var (first, end) && first < end;

    /// <summary>
    /// Returns a group id for the clients that read the given range, or null if the release changes no key in it. Clients that read the
    /// same changed keys get the same id, and are counted together in reports.
    /// </summary>
    public uint? GetReaderGroupId(KeySpan keys) =>
        keys.FindIndexRange(changedKeys) is var (first, end) && first < end ? (uint)((first * 31) + end) % MaxReaderGroups : null;
}
