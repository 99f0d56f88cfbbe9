using Google.Protobuf;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Kv.Readers;

/// <summary>The criteria by which a node counts the readers of one release. Immutable.</summary>
/// <param name="changed">The release's keys, in order.</param>
/// <param name="effective">Those that no later hotfix overrides.</param>
/// <param name="ring">The ring of the node's site.</param>
internal sealed class Trial(ByteString[] changed, ByteString[] effective, ReleasePlan plan, RingPlan ring)
{
    // Even without a bake time, a reader must have had the time to crash.
    private const ulong ShortestBakeMs = 2_000;
    private const ulong ShortestGraceMs = 4_000;
    private const ulong LongestGraceMs = 60_000;

    // Bounds the size of reports. A prime, so that similar ranges get different groups.
    private const int MostGroups = 1021;

    /// <summary>How long a reader must keep running after it has received the release.</summary>
    public TimeSpan Bake { get; } = TimeSpan.FromMilliseconds((long)Math.Max(ring.BakeMs, ShortestBakeMs));

    /// <summary>
    /// How long a watcher may be disconnected: a quarter of the longest bake time. A new watcher counts as stable after half of this.
    /// </summary>
    public TimeSpan Grace { get; } =
        TimeSpan.FromMilliseconds((long)Math.Clamp(plan.Rings.Max(static one => one.BakeMs) / 4, ShortestGraceMs, LongestGraceMs));

    /// <summary>Whether a reader of the range gets any of the release's changes.</summary>
    public bool Reaches(KeySpan keys) => keys.Find(effective) is var (first, end) && first < end;

    /// <summary>A number that is the same for all ranges with the same changed keys; null: the range has none.</summary>
    public uint? GroupOf(KeySpan keys) =>
        keys.Find(changed) is var (first, end) && first < end ? (uint)((first * 31) + end) % MostGroups : null;
}
