using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;

namespace Regatta.Server.Features.Releases.Steps;

/// <summary>Any node can safely propose these commands at any time, even if built from outdated state. No side effects.</summary>
internal static class RingCommands
{
    /// <summary>
    /// Whether a ring table already reflects the given release state or a later one. Holding the right release is not enough: the table
    /// must also know which releases were aborted, or a delayed update could still install one of them.
    /// </summary>
    public static bool IsUpToDate(RingState ring, Decision decision, RingTarget target) => ring.Mark >= decision.Mark
        || (ring.Release.Id == target.Release && ring.Aborted.Equals(decision.Aborted) && ring.Hotfixes.Equals(decision.Hotfixes));

    /// <param name="decision">The release state that was read from <paramref name="table"/>.</param>
    /// <returns>Null if the copy is already up to date, or if a promotion or a recovery has to finish first.</returns>
    public static ReleaseCommand? Update(StagedView table, Decision decision, RingTarget target, StagedView ring, DateTimeOffset now)
    {
        RingState current = ring.ReadRingState();
        if (IsUpToDate(current, decision, target) || decision.HistoryBreak != table.HistoryBreakRevision || ring.Epoch != table.Epoch)
            return null;

        long revision = ring.Staging.NextRevision(ring.KeyView.Revision);
        RingState state = CreateState(decision, target.Release, decision.Mark);
        state.Since = current.Release.Id == target.Release ? current.Since : revision;
        return ring.CreateCommand(revision, ring.Staging, [StagedView.ToStateRecord(state)]) with
        {
            Operations = [.. ComputeWrites(table, decision, target.Release, ring, current)
                .OrderBy(static write => write.Key.Memory, KeyComparer.Instance)
                .Select(static write => StagedView.PutOrDelete(write.Key, write.Value))],
            // If the release that the ring is leaving was aborted, keep watches from replaying it. Do the same whenever the ring returns to
            // an older release. After a recovery, a release might be marked as aborted only after the ring has left it, which is too late
            // to hide it from watches.
            RevertsAbortedRelease = decision.Aborted.Contains(current.Release.Id) || current.Release.Id > target.Release,
            Origin = GetActor(decision, target, current, now).Origin,
        };
    }

    /// <summary>Turns a new copy of the staged table into a ring table, which starts with the stable release.</summary>
    public static ReleaseCommand InitializeRing(StagedView copy, int slot)
    {
        Decision decision = copy.ReadDecision()!;
        StagedRevisionScheme staging = copy.Staging with { RingSlot = slot, RingForkRevision = copy.KeyView.Revision };
        // Mark is the version of the release state, and a ring table accepts only versions newer than its own. Start at Mark - 1, so that
        // it accepts the current state but no earlier one.
        RingState state = CreateState(decision, decision.Stable, decision.Mark - 1);
        return copy.CreateCommand(
            staging.NextRevision(copy.KeyView.Revision), staging, [StagedView.ToStateRecord(state), .. ChangeRecordDeletions(decision)]);
    }

    /// <summary>Also works on a copy of a staged table or ring table.</summary>
    public static ReleaseCommand Unstage(StagedView table) => table.CreateCommand(
        table.Staging.NextRevision(table.KeyView.Revision), default,
        [StagedView.ToStateRecord(null), .. ChangeRecordDeletions(table.ReadDecision())]);

    private static IEnumerable<HiddenRecord> ChangeRecordDeletions(Decision? decision) =>
        decision?.Releases.Select(static release => release.Id)
            .Concat(decision.Failures.Select(static failure => StagedView.HashRecordId(failure.Id)))
            .Select(static id => new HiddenRecord(id, default)) ?? [];

    private static RingState CreateState(Decision decision, long release, long mark) =>
        new() { Mark = mark, Release = decision.FindRelease(release), Aborted = { decision.Aborted }, Hotfixes = { decision.Hotfixes } };

    private static IEnumerable<(ByteString Key, ByteString? Value)> ComputeWrites(
        StagedView table, Decision decision, long target, StagedView ring, RingState current)
    {
        HashSet<ByteString> hotfixed = [.. current.Hotfixes.Concat(decision.Hotfixes).Select(static fix => fix.Key)];
        HashSet<ByteString> overridden = [.. decision.Hotfixes.Where(fix => fix.Id > target).Select(static fix => fix.Key)];
        Lazy<Dictionary<ByteString, ValueChange>> released =
            new(() => target == decision.Stable ? [] : table.ReadChanges(target).ToDictionary(static change => change.Key));

        // Each key lookup can cost a block read, so there are fast paths for three common cases: only hotfixes changed, a release arrives,
        // or a release is undone. They look up only hotfixed keys, and take all other values from the release's stored list of changes.
        if (current.Release.Id == target)
            return LookUp(hotfixed.Except(current.Hotfixes.Intersect(decision.Hotfixes).Select(static fix => fix.Key)));
        if (current.Release.Id == decision.Stable)
            return FromChanges(released.Value.Values, ReleaseMessageExtensions.NewValue);
        if (target == decision.Stable && decision.FindRelease(current.Release.Id)?.Id > target)
            return FromChanges(table.ReadChanges(current.Release.Id), ReleaseMessageExtensions.OldValue);
        return LookUp(
            hotfixed.Union(released.Value.Keys).Union(DiffFromStable(table, decision, ring, current).Select(static change => change.Key)));

        IEnumerable<(ByteString, ByteString?)> FromChanges(IEnumerable<ValueChange> changes, Func<ValueChange, ByteString?> value) =>
            changes.Where(change => !hotfixed.Contains(change.Key)).Select(change => (change.Key, value(change))).Concat(LookUp(hotfixed));

        IEnumerable<(ByteString, ByteString?)> LookUp(IEnumerable<ByteString> keys) =>
            keys.Select(key => (Key: key, Value: TargetValue(key))).Where(write => write.Value != ring.Get(write.Key));

        ByteString? TargetValue(ByteString key) =>
            !overridden.Contains(key) && released.Value.TryGetValue(key, out ValueChange? change) ? change.NewValue() : table.Get(key);
    }

    /// <summary>
    /// Finds the keys whose values might differ between the ring table and the staged table, not counting hotfixes. Returns at least one
    /// change for each such key.
    /// </summary>
    private static IEnumerable<ValueChange> DiffFromStable(StagedView table, Decision decision, StagedView ring, RingState current)
    {
        if (decision.FindRelease(current.Release.Id) is not { } installed)
            return ReleaseValueChanges.Between(table.KeyView, ring.KeyView);
        IEnumerable<Release> later = decision.CompletedReleases().Where(release => release.Id > installed.Id);
        return (installed.State == Release.Types.State.Completed ? later : later.Append(installed))
            .SelectMany(release => table.ReadChanges(release.Id));
    }

    /// <summary>Returns the author and message that <c>regatta kv history</c> shows for a change of a ring's keys.</summary>
    private static ReleaseStepAuthor GetActor(Decision decision, RingTarget target, RingState current, DateTimeOffset now)
    {
        if (current.Release.Id < target.Release && decision.FindRelease(target.Release) is { } release)
        {
            string label = $"{(release.RollbackTo > 0 ? "rollback" : "release")} {release.Name(withMessage: false)}";
            return new ReleaseStepAuthor(release.Author, release.Message.Length > 0 ? $"{release.Message} - {label}" : label, now);
        }

        bool isHotfix = current.Release.Id == target.Release;
        ReleaseEvent.Types.Kind kind = isHotfix ? ReleaseEvent.Types.Kind.Hotfixed : ReleaseEvent.Types.Kind.Aborted;
        string title = isHotfix ? "hotfix" : $"abort of release {current.Release.Name(withMessage: true)}";
        ReleaseEvent? cause = decision.Log.LastOrDefault(entry => entry.Kind == kind);
        // Include the message only if a user wrote it. An automatic step's message can quote any value in the table, and the history would
        // reveal that value to clients that are allowed to read only one key.
        return new ReleaseStepAuthor(cause?.Author, WithTitle(title, cause is { HasAuthor: true } ? cause.Message : ""), now);

        static string WithTitle(string title, string message) => message.Length == 0 ? title : $"{title}: {message}";
    }
}
