using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Releases.Steps;

/// <summary>
/// Builds the commands that update a ring table, which is one ring's copy of a staged table, to match the release state (<c>Decision</c>).
/// Any node can safely propose these commands at any time, even if they were built from outdated state. No side effects.
/// </summary>
internal static class RingCommands
{
    /// <summary>
    /// Whether a ring table already reflects the given release state or a later one. Holding the right release is not enough: the table
    /// must also know which releases were aborted, or a delayed update could still install one of them.
    /// </summary>
    public static bool Agrees(RingState ring, Decision decision, RingTarget target) => ring.Mark >= decision.Mark
        || (ring.Release.Id == target.Release && ring.Aborted.Equals(decision.Aborted) && ring.Hotfixes.Equals(decision.Hotfixes));

    /// <summary>Builds the command that updates a ring's copy of a staged table to match the release state.</summary>
    /// <param name="decision">The release state that was read from <paramref name="table"/>.</param>
    /// <returns>Null if the copy is already up to date, or if a promotion or a recovery has to finish first.</returns>
    public static ReleaseCommand? Update(StagedView table, Decision decision, RingTarget target, StagedView ring, DateTimeOffset now)
    {
        RingState held = ring.ReadRingState();
        if (Agrees(held, decision, target) || decision.HistoryBreak != table.Break || ring.Epoch != table.Epoch)
            return null;

        long revision = ring.Staging.After(ring.Keys.Revision);
        RingState state = StateOf(decision, target.Release, decision.Mark);
        state.Since = held.Release.Id == target.Release ? held.Since : revision;
        return ring.Command(revision, ring.Staging, [StagedView.RecordOf(state)]) with
        {
            Operations = [.. Writes(table, decision, target.Release, ring, held)
                .OrderBy(static one => one.Key.Memory, KeyComparer.Instance).Select(static one => StagedView.Write(one.Key, one.Value))],
            // If the release that the ring is leaving was aborted, keep watches from replaying it. Do the same whenever the ring returns to
            // an older release. After a recovery, a release might be marked as aborted only after the ring has left it, which is too late
            // to hide it from watches.
            Retracts = decision.Aborted.Contains(held.Release.Id) || held.Release.Id > target.Release,
            Origin = CauseOf(decision, target, held, now).Origin,
        };
    }

    /// <summary>
    /// Builds the command that turns a new copy of the staged table into a ring table. The ring starts with the stable release, which is
    /// the latest one that passed all rings.
    /// </summary>
    public static ReleaseCommand Fork(StagedView copy, int slot)
    {
        Decision decision = copy.ReadDecision()!;
        Staging staging = copy.Staging with { Slot = slot, Fork = copy.Keys.Revision };
        // Mark is the version of the release state, and a ring table accepts only versions newer than its own. Start at Mark - 1, so that
        // it accepts the current state but no earlier one.
        RingState state = StateOf(decision, decision.Stable, decision.Mark - 1);
        return copy.Command(staging.After(copy.Keys.Revision), staging, [StagedView.RecordOf(state), .. DeleteChanges(decision)]);
    }

    /// <summary>
    /// Builds the command that turns a staged table into an ordinary one. Also works on a copy of a staged table or ring table.
    /// </summary>
    public static ReleaseCommand Unstage(StagedView table) => table.Command(
        table.Staging.After(table.Keys.Revision), default, [StagedView.RecordOf(null), .. DeleteChanges(table.ReadDecision())]);

    private static IEnumerable<HiddenRecord> DeleteChanges(Decision? decision) => decision?.Releases.Select(static release => release.Id)
        .Concat(decision.Failures.Select(static failure => StagedView.HashRecord(failure.Id)))
        .Select(static id => new HiddenRecord(id, default)) ?? [];

    private static RingState StateOf(Decision decision, long release, long mark) =>
        new() { Mark = mark, Release = decision.Find(release), Aborted = { decision.Aborted }, Hotfixes = { decision.Hotfixes } };

    private static IEnumerable<(ByteString Key, ByteString? Value)> Writes(
        StagedView table, Decision decision, long target, StagedView ring, RingState held)
    {
        HashSet<ByteString> hotfixed = [.. held.Hotfixes.Concat(decision.Hotfixes).Select(static fix => fix.Key)];
        HashSet<ByteString> overridden = [.. decision.Hotfixes.Where(fix => fix.Id > target).Select(static fix => fix.Key)];
        Lazy<Dictionary<ByteString, ValueChange>> released =
            new(() => target == decision.Stable ? [] : table.ReadChanges(target).ToDictionary(static change => change.Key));

        // Each key lookup can cost a block read, so there are fast paths for three common cases: only hotfixes changed, a release arrives,
        // or a release is undone. They look up only hotfixed keys, and take all other values from the release's stored list of changes.
        if (held.Release.Id == target)
            return LookUp(hotfixed.Except(held.Hotfixes.Intersect(decision.Hotfixes).Select(static fix => fix.Key)));
        if (held.Release.Id == decision.Stable)
            return Recorded(released.Value.Values, ReleaseMessages.NewValue);
        if (target == decision.Stable && decision.Find(held.Release.Id)?.Id > target)
            return Recorded(table.ReadChanges(held.Release.Id), ReleaseMessages.OldValue);
        return LookUp(hotfixed.Union(released.Value.Keys).Union(UnlikeStable(table, decision, ring, held).Select(static one => one.Key)));

        IEnumerable<(ByteString, ByteString?)> Recorded(IEnumerable<ValueChange> changes, Func<ValueChange, ByteString?> value) =>
            changes.Where(change => !hotfixed.Contains(change.Key)).Select(change => (change.Key, value(change))).Concat(LookUp(hotfixed));

        IEnumerable<(ByteString, ByteString?)> LookUp(IEnumerable<ByteString> keys) =>
            keys.Select(key => (Key: key, Value: Wanted(key))).Where(write => write.Value != ring.Get(write.Key));

        ByteString? Wanted(ByteString key) =>
            !overridden.Contains(key) && released.Value.TryGetValue(key, out ValueChange? change) ? change.NewValue() : table.Get(key);
    }

    /// <summary>
    /// Finds the keys whose values might differ between the ring table and the staged table, not counting hotfixes. Returns at least one
    /// change for each such key.
    /// </summary>
    private static IEnumerable<ValueChange> UnlikeStable(StagedView table, Decision decision, StagedView ring, RingState held)
    {
        if (decision.Find(held.Release.Id) is not { } known)
            return ContentChanges.Between(table.Keys, ring.Keys);
        IEnumerable<Release> since = decision.Completed().Where(release => release.Id > known.Id);
        return (known.State == Release.Types.State.Completed ? since : since.Append(known)).SelectMany(one => table.ReadChanges(one.Id));
    }

    /// <summary>
    /// Returns the author and message that <c>regatta kv history</c> shows when a release, a hotfix or an abort changes a ring's keys.
    /// </summary>
    private static Actor CauseOf(Decision decision, RingTarget target, RingState held, DateTimeOffset now)
    {
        if (held.Release.Id < target.Release && decision.Find(target.Release) is { } release)
            return new Actor(release.Author, Titled($"release {release.Id}", release.Message), now);
        (ReleaseEvent.Types.Kind kind, string title) = held.Release.Id == target.Release
            ? (ReleaseEvent.Types.Kind.Hotfixed, "hotfix")
            : (ReleaseEvent.Types.Kind.Aborted, $"abort of release {held.Release.Id}");
        ReleaseEvent? cause = decision.Log.LastOrDefault(entry => entry.Kind == kind);
        // Include the message only if a user wrote it. An automatic step's message can quote any value in the table, and the history would
        // reveal that value to clients that are allowed to read only one key.
        return new Actor(cause?.Author, Titled(title, cause is { HasAuthor: true } ? cause.Message : ""), now);

        static string Titled(string title, string message) => message.Length == 0 ? title : $"{title}: {message}";
    }
}
