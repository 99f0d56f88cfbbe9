using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;

namespace Regatta.Server.Features.Releases.Steps;

// Rolls releases back, and records which changes have failed.
internal sealed partial class ReleaseStateMachine
{
    private const int MaxReasonLength = 400;

    /// <summary>
    /// Starts a rollback to the release with id <c>target</c>, and aborts any release in progress. If the same rollback is already in
    /// progress, continues it instead.
    /// </summary>
    /// <param name="changes">The changes that return the table to that release, from <see cref="ReleaseValueChanges.ForRollback"/>.</param>
    /// <param name="isImmediate">Whether to send the rollback to all rings at once.</param>
    public void RollBack(long target, IReadOnlyList<ValueChange> changes, bool isImmediate)
    {
        if (Decision.FindRelease(Decision.Release)?.RollbackTo != target)
            BeginRollback(new Release { RollbackTo = target }, changes);
        else if (Decision.Phase is ReleasePhase.Paused or ReleasePhase.Interrupted)
            Resume();
        while (isImmediate && Decision.Release != 0 && !Decision.IsInLastRing())
            AdvancePastRing();
    }

    private void BeginRollback(Release rollback, IReadOnlyList<ValueChange> changes)
    {
        if (changes.Count == 0 && Decision.IsRollingBack())
            throw InvalidStateError("is a rollback that is undoing the content you want to return to; to keep that content, run "
                + $"`regatta release abort {Decision.Table} --release {CurrentRelease.Id}`");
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

    private static string DescribeOutcome(string verb, string? author, string reason) => $"was {verb}"
        + (author is { Length: > 0 } ? $" by {author}" : "")
        + (reason.Length > 0 ? $": {string.Concat(reason.EnumerateRunes().Take(MaxReasonLength))}" : "");

    /// <summary>Records the releases that a rollback undoes as failed, so that an attempt to repeat them can be detected.</summary>
    /// <param name="changes">The changes of the rollback that is being completed.</param>
    private void MarkUndoneReleasesFailed(ValueChange[] changes)
    {
        Release rollback = CurrentRelease;
        Dictionary<ByteString, ByteString?> restored =
            changes.ToDictionary(static change => change.Key, static change => change.NewValue());
        foreach (Release release in Decision.CompletedReleases()
            .Where(candidate => !candidate.IsRolledBack && ContentReleaseId(candidate) > rollback.RollbackTo))
        {
            release.IsRolledBack = true;
            // Record only the changes that the rollback undoes, because a later release counts as a retry only if it repeats every recorded
            // change. For example, if this release changed A and B, and the rollback undoes only A, then a retry changes only A.
            IEnumerable<ValueChange> undone = Table.ReadChanges(release.Id).Where(change => change.NewValue() != RestoredValue(change.Key));
            RecordFailure(release, undone, DescribeOutcome("rolled back", rollback.Author, rollback.Message));
        }

        ByteString? RestoredValue(ByteString key) => restored.TryGetValue(key, out ByteString? value) ? value : Table.Get(key);

        static long ContentReleaseId(Release release) => release.RollbackTo > 0 ? release.RollbackTo : release.Id;
    }

    private void RecordFailure(Release release, IEnumerable<ValueChange> changes, string outcome)
    {
        FailedRelease failure = new() { Id = release.Id, Ending = outcome };
        Decision.Failures.Add(failure);
        SetHashes(failure, new ChangeHashes(FailedReleaseOverlap.Hash(changes)) { ReadRanges = { Decision.CloneEvidence().ReadRanges } });
        if (Decision.Failures.Count > MaxHistoryEntries)
            SetHashes(Decision.Failures[0], new ChangeHashes());
    }

    /// <summary>
    /// Stops treating the given changes as failed, because they have now been released to every ring successfully. Other changes from the
    /// same failed releases stay on record.
    /// </summary>
    private void ClearFailures(ValueChange[] changes)
    {
        ChangeHashes passed = FailedReleaseOverlap.Hash(changes);
        foreach (FailedRelease failure in Decision.Failures.ToArray())
        {
            ChangeHashes failed = Table.ReadHashes(failure.Id);
            Dictionary<ulong, ulong> remaining = failed.Values.Where(change => !passed.Values.Contains(change)).ToDictionary();
            if (remaining.Count < failed.Values.Count)
                SetHashes(failure, new ChangeHashes { Values = { remaining }, ReadRanges = { failed.ReadRanges } });
        }
    }

    private void SetHashes(FailedRelease failure, ChangeHashes hashes)
    {
        _changeRecords[StagedView.HashRecordId(failure.Id)] = hashes.ToByteArray();
        if (hashes.Values.Count == 0)
            Decision.Failures.Remove(failure);
    }
}
