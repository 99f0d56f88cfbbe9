using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Features.Releases.Records;

/// <summary>In these helpers, a null value means that the key does not exist.</summary>
internal static class ReleaseMessageExtensions
{
    // The maximum bake time per ring for a rollback. It leaves applications time to accept or reject the data.
    private const long MaxRollbackBakeMs = 30_000;

    public static ByteString? OldValue(this ValueChange change) => change.HasBefore ? change.Before : null;

    public static ByteString? NewValue(this ValueChange change) => change.HasAfter ? change.After : null;

    public static ByteString? NewValue(this Hotfix hotfix) => hotfix.HasValue ? hotfix.Value : null;

    public static long LatestHotfixId(this IEnumerable<Hotfix> hotfixes) => hotfixes.Select(static fix => fix.Id).DefaultIfEmpty().Max();

    public static ValueChange CreateChange(ByteString key, ByteString? before, ByteString? after)
    {
        ValueChange change = new() { Key = key };
        if (before is not null)
            change.Before = before;
        if (after is not null)
            change.After = after;
        return change;
    }

    public static ChangeCounts CountChanges(this IReadOnlyList<ValueChange> changes) => new()
    {
        Added = changes.Count(static change => !change.HasBefore),
        Changed = changes.Count(static change => change.HasBefore && change.HasAfter),
        Deleted = changes.Count(static change => !change.HasAfter),
    };

    public static IEnumerable<ByteString> InKeyOrder(this IEnumerable<ByteString> keys) =>
        keys.OrderBy(static key => key.Memory, KeyComparer.Instance);

    /// <summary>Returns the release with the given id, or null if it never existed or has been dropped from the release history.</summary>
    public static Release? FindRelease(this Decision decision, long releaseId) =>
        decision.Releases.FirstOrDefault(candidate => candidate.Id == releaseId);

    /// <inheritdoc cref="ReleaseNames.Name"/>
    public static string NameOf(this Decision decision, long releaseId, bool withMessage) =>
        ReleaseNames.Find(decision.Releases, decision.Log, releaseId).Name(withMessage);

    /// <summary>
    /// Whether the release state needs recovery: the table has had a history break since the state was written, or the leader site has
    /// changed while a release is in progress.
    /// </summary>
    public static bool NeedsRecovery(this Decision decision, long historyBreak, SiteEpoch epoch) => decision.Phase != ReleasePhase.Removing
        && (decision.HistoryBreak != historyBreak || (decision.Release != 0 && decision.Epoch != epoch.Number));

    public static bool NeedsRecovery(this Decision decision, ITableReader table) =>
        decision.NeedsRecovery(table.Break.Revision, table.Epoch);

    /// <summary>Returns the completed releases in the release history, oldest first. The last one is the current stable release.</summary>
    public static IEnumerable<Release> CompletedReleases(this Decision decision) =>
        decision.Releases.Where(static release => release.State == Release.Types.State.Completed);

    /// <summary>Returns a release's changes, except those to keys that a later hotfix has overwritten.</summary>
    public static IEnumerable<ValueChange> EffectiveChanges(this Decision decision, StagedView table, long releaseId)
    {
        HashSet<ByteString> overridden = [.. decision.Hotfixes.Where(fix => fix.Id > releaseId).Select(static fix => fix.Key)];
        return table.ReadChanges(releaseId).Where(change => !overridden.Contains(change.Key));
    }

    /// <summary>The keys with an active hotfix. Releases do not change these keys.</summary>
    public static HashSet<ByteString> HotfixedKeys(this Decision decision) =>
        [.. decision.Hotfixes.Where(static fix => !fix.IsLifted).Select(static fix => fix.Key)];

    public static bool IsRollingBack(this Decision decision) => decision.FindRelease(decision.Release) is { RollbackTo: > 0 };

    /// <summary>The index of the ring in which the current release is being evaluated, or -1 if there is none.</summary>
    public static int CurrentRingIndex(this Decision decision) =>
        decision.Rings.Select(static ring => ring.Name).ToList().IndexOf(decision.Ring);

    public static bool IsInLastRing(this Decision decision) => decision.Ring == decision.Rings[^1].Name;

    /// <summary>How long the release must stay healthy in its current ring before it moves on.</summary>
    public static TimeSpan BakeTime(this Decision decision)
    {
        if (decision.Phase == ReleasePhase.AwaitingApproval || (decision.IsRollingBack() && decision.IsInLastRing()))
            return TimeSpan.Zero;
        long plannedMs = (long)decision.Plan.Rings[decision.CurrentRingIndex()].BakeMs;
        return TimeSpan.FromMilliseconds(decision.IsRollingBack() ? Math.Min(plannedMs, MaxRollbackBakeMs) : plannedMs);
    }

    public static bool IsOverdue(this Decision decision, DateTimeOffset now) =>
        decision.DeadlineMs > 0 && now.ToUnixTimeMilliseconds() >= decision.DeadlineMs;

    /// <summary>
    /// Returns a copy of the health data stored for the current release, such as rejections by applications. Returns an empty record if the
    /// stored data belongs to another release, which can happen after a recovery.
    /// </summary>
    public static KeptEvidence CloneEvidence(this Decision decision) =>
        decision.Kept?.Release == decision.Release ? decision.Kept.Clone() : new KeptEvidence { Release = decision.Release };

    public static RingPlan RingOf(this ReleasePlan plan, string site) =>
        plan.Rings.FirstOrDefault(ring => ring.Sites.Any(pattern => Placement.Matches(pattern, site))) ?? plan.Rings[^1];

    /// <summary>Unlike <c>Equals</c>, tells an absent optional field from one that is 0 or false.</summary>
    public static bool IsSameAs(this ReleasePlan plan, ReleasePlan? other) => plan.ToByteString() == other?.ToByteString();
}
