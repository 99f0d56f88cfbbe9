using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Releases.Steps;

/// <summary>Queries on the protobuf messages of releases. A value of null stands for a key that does not exist.</summary>
internal static class ReleaseMessages
{
    public static ByteString? OldValue(this ValueChange change) => change.HasBefore ? change.Before : null;

    public static ByteString? NewValue(this ValueChange change) => change.HasAfter ? change.After : null;

    public static ByteString? NewValue(this Hotfix hotfix) => hotfix.HasValue ? hotfix.Value : null;

    /// <returns>0 if there are none.</returns>
    public static long LatestId(this IEnumerable<Hotfix> hotfixes) => hotfixes.Select(static fix => fix.Id).DefaultIfEmpty().Max();

    public static ValueChange Change(ByteString key, ByteString? before, ByteString? after)
    {
        ValueChange change = new() { Key = key };
        if (before is not null)
            change.Before = before;
        if (after is not null)
            change.After = after;
        return change;
    }

    public static ChangeCounts Counts(this IReadOnlyList<ValueChange> changes) => new()
    {
        Added = changes.Count(static change => !change.HasBefore),
        Changed = changes.Count(static change => change.HasBefore && change.HasAfter),
        Deleted = changes.Count(static change => !change.HasAfter),
    };

    public static IEnumerable<ByteString> InKeyOrder(this IEnumerable<ByteString> keys) =>
        keys.OrderBy(static key => key.Memory, KeyComparer.Instance);

    /// <returns>Null if the release is unknown, or no longer kept.</returns>
    public static Release? Find(this Decision decision, long release) => decision.Releases.FirstOrDefault(kept => kept.Id == release);

    /// <summary>Whether the table has had a history break since the decision, or a new leader site during its release.</summary>
    public static bool NeedsRecovery(this Decision decision, long historyBreak, SiteEpoch epoch) => decision.Phase != ReleasePhase.Removing
        && (decision.HistoryBreak != historyBreak || (decision.Release != 0 && decision.Epoch != epoch.Number));

    public static bool NeedsRecovery(this Decision decision, ITableReader table) =>
        decision.NeedsRecovery(table.Break.Revision, table.Epoch);

    /// <summary>The completed releases that are kept, oldest first. The last one is the stable release.</summary>
    public static IEnumerable<Release> Completed(this Decision decision) =>
        decision.Releases.Where(static release => release.State == Release.Types.State.Completed);

    /// <summary>The changes of a release that no later hotfix overrides.</summary>
    public static IEnumerable<ValueChange> Effective(this Decision decision, StagedView table, long release)
    {
        HashSet<ByteString> overridden = [.. decision.Hotfixes.Where(fix => fix.Id > release).Select(static fix => fix.Key)];
        return table.ReadChanges(release).Where(change => !overridden.Contains(change.Key));
    }

    /// <summary>The ring that a site belongs to.</summary>
    public static RingPlan RingOf(this ReleasePlan plan, string site) =>
        plan.Rings.FirstOrDefault(ring => ring.Sites.Any(pattern => Matches(pattern, site))) ?? plan.Rings[^1];

    /// <param name="pattern">A site's name, or a prefix followed by *.</param>
    public static bool Matches(string pattern, string site) =>
        pattern.EndsWith('*') ? site.AsSpan().StartsWith(pattern.AsSpan(0, pattern.Length - 1)) : pattern == site;
}
