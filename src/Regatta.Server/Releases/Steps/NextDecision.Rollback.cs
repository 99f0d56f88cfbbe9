using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Releases.Steps;

// Rolls releases back, and records which changes have failed.
internal sealed partial class NextDecision
{
    private const int MostReasonCharacters = 400;

    /// <summary>
    /// Starts a rollback to the release with id <c>target</c>, and aborts any release in progress. If the same rollback is already in
    /// progress, continues it instead.
    /// </summary>
    /// <param name="changes">The changes that return the table to that release, from <see cref="ContentChanges.OfRollback"/>.</param>
    /// <param name="now">Whether to send the rollback to all rings at once.</param>
    public void RollBack(long target, IReadOnlyList<ValueChange> changes, bool now)
    {
        if (Decision.Find(Decision.Release)?.RollbackTo != target)
            Replace(new Release { RollbackTo = target }, changes);
        else if (Decision.Phase is ReleasePhase.Paused or ReleasePhase.Interrupted)
            Resume();
        while (now && Decision.Release != 0 && !Decision.IsInLastRing())
            Pass();
    }

    private void Replace(Release rollback, IReadOnlyList<ValueChange> changes)
    {
        if (changes.Count == 0 && Decision.IsRollingBack())
            throw Refusal("is a rollback that is undoing the content you want to return to; to keep that content, run "
                + $"`regatta release abort {Decision.Table} --release {Current.Id}`");
        RingTarget[] reached = [.. Decision.Rings.Where(ring => ring.Release != Decision.Stable)];
        if (Decision.Release != 0)
            Abort("replaced by a rollback");
        if (changes.Count == 0)
            return;
        Begin(rollback, changes);
        // Rings that were serving the release aborted above get the rollback immediately. Otherwise they would fall back to the last
        // completed release, which is the very release being rolled back.
        foreach (RingTarget ring in reached)
            ring.Release = Decision.Release;
    }

    private static string Ending(string verb, string? person, string reason) => $"was {verb}"
        + (person is { Length: > 0 } ? $" by {person}" : "")
        + (reason.Length > 0 ? $": {string.Concat(reason.EnumerateRunes().Take(MostReasonCharacters))}" : "");

    /// <summary>Records the releases that a rollback undoes as failed, so that an attempt to repeat them can be detected.</summary>
    /// <param name="changes">The changes of the rollback that is being completed.</param>
    private void RememberRolledBack(ValueChange[] changes)
    {
        Release rollback = Current;
        Dictionary<ByteString, ByteString?> restored = changes.ToDictionary(static one => one.Key, static one => one.NewValue());
        foreach (Release release in Decision.Completed().Where(one => !one.IsRolledBack && ContentOf(one) > rollback.RollbackTo))
        {
            release.IsRolledBack = true;
            // Record only the changes that the rollback undoes, because a later release counts as a retry only if it repeats every recorded
            // change. For example, if this release changed A and B, and the rollback undoes only A, then a retry changes only A.
            IEnumerable<ValueChange> undone = Table.ReadChanges(release.Id).Where(change => change.NewValue() != Restored(change.Key));
            Remember(release, undone, Ending("rolled back", rollback.Author, rollback.Message));
        }

        ByteString? Restored(ByteString key) => restored.TryGetValue(key, out ByteString? value) ? value : Table.Get(key);

        static long ContentOf(Release release) => release.RollbackTo > 0 ? release.RollbackTo : release.Id;
    }

    private void Remember(Release release, IEnumerable<ValueChange> changes, string ending)
    {
        FailedRelease failure = new() { Id = release.Id, Ending = ending };
        Decision.Failures.Add(failure);
        SetHashes(failure, new ChangeHashes(FailedChanges.Hash(changes)) { ReadRanges = { Decision.CopyKept().ReadRanges } });
        if (Decision.Failures.Count > KeptEntries)
            SetHashes(Decision.Failures[0], new ChangeHashes());
    }

    /// <summary>
    /// Stops treating the given changes as failed, because they have now been released to every ring successfully. Other changes from the
    /// same failed releases stay on record.
    /// </summary>
    private void ForgetFailures(ValueChange[] changes)
    {
        ChangeHashes passed = FailedChanges.Hash(changes);
        foreach (FailedRelease failure in Decision.Failures.ToArray())
        {
            ChangeHashes failed = Table.ReadHashes(failure.Id);
            Dictionary<ulong, ulong> rest = failed.Values.Where(change => !passed.Values.Contains(change)).ToDictionary();
            if (rest.Count < failed.Values.Count)
                SetHashes(failure, new ChangeHashes { Values = { rest }, ReadRanges = { failed.ReadRanges } });
        }
    }

    private void SetHashes(FailedRelease failure, ChangeHashes hashes)
    {
        _changeRecords[StagedView.HashRecord(failure.Id)] = hashes.ToByteArray();
        if (hashes.Values.Count == 0)
            Decision.Failures.Remove(failure);
    }
}
