using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Features.Releases.Records;
using EventKind = Regatta.Protocol.V1Ext.ReleaseEvent.Types.Kind;
using State = Regatta.Protocol.V1Ext.Release.Types.State;

namespace Regatta.Server.Features.Releases.Steps;

/// <summary>
/// Applies a step to a staged table's release state (its decision), and builds the compare-and-swap command that commits the result. It
/// neither reads a clock nor proposes commands, so simulations can run the same code. Not thread-safe.
/// </summary>
/// <remarks>
/// Invariant: the staged table contains the stable release with all hotfixes applied. A step that is not allowed in the current phase
/// throws a <see cref="ServerException"/>. The TLA+ model is tla/StagedRelease.tla.
/// </remarks>
internal sealed partial class ReleaseStateMachine
{
    private const int MaxCompletedReleases = 10;
    private const int MaxAbortedReleases = 3;
    private const int MaxHistoryEntries = 100;

    // The total size of hotfixes is limited because all of them are written again with every release step and ring update.
    private const int MaxTotalHotfixBytes = 256 << 10;

    private readonly ReleaseStepAuthor _actor;
    private readonly Dictionary<long, ReadOnlyMemory<byte>> _changeRecords = [];
    private readonly List<TxnOp> _pendingWrites = [];

    public ReleaseStateMachine(StagedView table, ReleaseStepAuthor actor)
    {
        (Table, _actor) = (table, actor);
        Decision = table.ReadDecision() ?? new Decision { HistoryBreak = table.HistoryBreakRevision };
        Decision.Mark = table.Staging.NextRevision(table.KeyView.Revision);
    }

    public StagedView Table { get; }

    /// <summary>The table's release state, including the uncommitted steps applied through this object.</summary>
    public Decision Decision { get; }

    public List<ReleaseEvent> NewEvents { get; } = [];

    public bool IsStaged => Decision.Plan is not null;

    /// <summary>Turns on staged releases for the table, or replaces its release plan.</summary>
    /// <param name="revisionFloor">
    /// The plan is committed at a revision above this one. Pass at least the highest revision of any ring table, so that a new ring never
    /// reuses the revision numbers of an old one.
    /// </param>
    public void SetPlan(string table, ReleasePlan plan, long revisionFloor)
    {
        RequireIdle();
        Decision.Planned = Decision.Mark = Math.Max(Decision.Mark, Table.Staging.NextRevision(revisionFloor));
        if (!IsStaged)
            Decision.Stable = AddRelease(NewRelease(new Release { State = State.Completed }), []);
        RingTarget[] oldRings = [.. Decision.Rings];
        Queue<int> freeSlots =
            new(Enumerable.Range(1, (StagedRevisionScheme.RevisionStride / 2) - 1).Except(oldRings.Select(static ring => ring.Slot)));
        PlanUrls.ReplacePlan(Decision, table, plan);
        Decision.Rings.Clear();
        Decision.Rings.AddRange(plan.Rings.Select(ring => oldRings.FirstOrDefault(old => old.Name == ring.Name)
            ?? new RingTarget { Name = ring.Name, Slot = freeSlots.Dequeue(), Release = Decision.Stable }));
        AppendEvent(EventKind.Planned);
    }

    public void BeginUnstaging()
    {
        RequireIdle();
        Decision.Phase = ReleasePhase.Removing;
    }

    /// <summary>Starts a release. Refuses to repeat a failed release unless the user insists.</summary>
    /// <param name="source">The release to start. This method fills in its id, author, message and start time.</param>
    /// <param name="changes">The release's changes relative to <see cref="Table"/>, in key order.</param>
    /// <param name="baseline">Which sites have already stopped reporting, and which keys clients are reading.</param>
    public void Start(Release source, IReadOnlyList<ValueChange> changes, KeptEvidence baseline)
    {
        RequireIdle();
        string? repeated = FailedReleaseOverlap.Compare(Table, Decision, changes).RepeatMessage;
        if (repeated is not null && !source.IsInsisted)
        {
            // The details can quote values, so they go on the second line, which the audit log omits.
            throw ServerError.FailedPrecondition(
                "the release was not started: these changes have failed before, in a release that was aborted or rolled back; "
                + "correct the draft, or release them anyway with `regatta release start --insist`"
                + (_actor.CanReadValues ? $"\n  {repeated}" : "")).ToException();
        }

        Begin(new Release(source) { IsInsisted = repeated is not null }, changes);
        Decision.Kept.MergeFrom(baseline);
    }

    public void Abort() => Abort(_actor.Message);

    /// <param name="draftRevision">The revision at which the same change was written to the draft.</param>
    public void ApplyHotfix(IEnumerable<Hotfix> keys, long draftRevision)
    {
        Hotfix[] hotfixes = [.. keys];
        foreach (Hotfix key in hotfixes)
            PutHotfix(new Hotfix(key) { Id = Decision.Mark, DraftRevision = draftRevision, IsLifted = false });
        AppendEvent(EventKind.Hotfixed);
        HotfixEventKeys.Record(Decision, [.. hotfixes.Select(static fix => fix.Key)]);
    }

    /// <summary>The keys keep their current values, but later releases can change them again.</summary>
    public void LiftHotfixes(IEnumerable<ByteString> keys)
    {
        Hotfix?[] hotfixes = [.. keys.Select(key => Decision.Hotfixes.FirstOrDefault(fix => fix.Key == key))];
        if (hotfixes.Length == 0)
            throw ServerError.NotFound("name at least one key whose hotfix you want to lift").ToException();
        if (hotfixes.Contains(null))
            throw ServerError.NotFound(
                "a key that you named has no hotfix, so nothing was lifted; "
                + $"`regatta release status {Decision.Table}` lists the keys that have one").ToException();
        foreach (Hotfix? fix in hotfixes)
            fix!.IsLifted = true;
        AppendEvent(EventKind.Lifted);
        HotfixEventKeys.Record(Decision, [.. hotfixes.Select(static fix => fix!.Key)]);
    }

    /// <summary>Call this before writing a hotfix to the draft.</summary>
    public void ThrowIfHotfixesTooLarge(IEnumerable<Hotfix> keys)
    {
        long total = keys.UnionBy(Decision.Hotfixes, static fix => fix.Key).Sum(static fix => (long)fix.CalculateSize());
        if (total > MaxTotalHotfixBytes)
            throw ServerError.FailedPrecondition(
                $"this hotfix would bring the table's hotfixes to {total} bytes, but they are limited to {MaxTotalHotfixBytes >> 10} KiB "
                + "in total; use a release instead").ToException();
    }

    public void RequireIdle()
    {
        if (Decision.Release == 0)
            return;
        bool needsResume = Decision.Phase is ReleasePhase.Paused or ReleasePhase.Interrupted;
        string remedy = needsResume ? $"continue it with `regatta release resume {Decision.Table}`" : "wait for it";
        throw InvalidStateError($"is still in progress; {remedy}, or run `regatta release abort {Decision.Table}`");
    }

    public ReleaseCommand ToCommand()
    {
        PruneOldReleases();
        StagedRevisionScheme staging = Table.Staging;
        if (!staging.IsStaged)
            staging = new StagedRevisionScheme(RingSlot: 0, StagedSinceRevision: Decision.Mark, RingForkRevision: 0);
        ReleaseCommand command = Table.CreateCommand(
            Decision.Mark, staging,
            [StagedView.ToStateRecord(Decision), .. _changeRecords.Select(static record => new HiddenRecord(record.Key, record.Value))]);
        return command with { Operations = [.. _pendingWrites], Origin = _actor.Origin };
    }

    private Release CurrentRelease => Decision.FindRelease(Decision.Release)!;

    private void Begin(Release source, IReadOnlyList<ValueChange> changes)
    {
        (Decision.Release, Decision.Epoch) = (AddRelease(NewRelease(source), changes), Table.Epoch.Number);
        (Decision.Kept, Decision.Judgement) = (Decision.CloneEvidence(), null);
        Advance();
        AppendEvent(EventKind.Started);
    }

    private Release NewRelease(Release source) =>
        new(source) { Id = Decision.Mark, Author = _actor.Name ?? "", Message = _actor.Message, StartedMs = _actor.Origin.UnixTimeMs };

    private long AddRelease(Release release, IReadOnlyList<ValueChange> changes)
    {
        Decision.Releases.Insert(
            Decision.Releases.Count(other => other.Id < release.Id), new Release(release) { Counts = changes.CountChanges() });
        _changeRecords[release.Id] = new ReleaseChanges { Changes = { changes } }.ToByteArray();
        return release.Id;
    }

    private void Abort(string reason)
    {
        RequireRelease();
        AppendEvent(EventKind.Aborted, reason);
        // Abort every unfinished release. There can be several, because a restore or promotion can leave different rings with different
        // releases.
        MarkAborted([.. Decision.Releases.Where(static item => item.State == State.InProgress).Select(static item => item.Id)], reason);
        Decision.Kept = null;
        ResetToIdle();
    }

    private void Complete()
    {
        ValueChange[] changes = [.. Decision.EffectiveChanges(Table, Decision.Release)];
        _pendingWrites.AddRange(changes.Select(static change => StagedView.PutOrDelete(change.Key, change.NewValue())));
        HashSet<ByteString> changed = [.. changes.Select(static change => change.Key)];
        RemoveAll(Decision.Hotfixes, fix => changed.Contains(fix.Key));
        if (CurrentRelease.RollbackTo > 0)
            MarkUndoneReleasesFailed(changes);
        else
            ClearFailures(changes);
        CurrentRelease.State = State.Completed;
        RemoveReleases(static superseded => superseded.State == State.InProgress);
        (Decision.Stable, Decision.Ring, Decision.Judgement, Decision.Kept) = (Decision.Release, "", null, null);
        AppendEvent(EventKind.Completed);
        ResetToIdle();
    }

    private void ResetToIdle() =>
        (Decision.Phase, Decision.Release, Decision.Ring, Decision.IsApproved, Decision.DeadlineMs) = (ReleasePhase.Idle, 0, "", false, 0);

    private void MarkAborted(long[] releases, string reason)
    {
        long[] abortedIds = [.. Decision.Aborted.Union(releases).Order().TakeLast(MaxHistoryEntries)];
        Decision.Aborted.Clear();
        Decision.Aborted.AddRange(abortedIds);
        foreach (Release release in Decision.Releases.Where(item => item.State == State.InProgress && releases.Contains(item.Id)))
        {
            release.State = State.Aborted;
            if (release.RollbackTo == 0)
                RecordFailure(release, Table.ReadChanges(release.Id), DescribeOutcome("aborted", _actor.Name, reason));
        }

        foreach (RingTarget ring in Decision.Rings.Where(ring => releases.Contains(ring.Release)))
            ring.Release = Decision.Stable;
    }

    private void PutHotfix(Hotfix hotfix)
    {
        RemoveAll(Decision.Hotfixes, earlier => earlier.Key == hotfix.Key);
        Decision.Hotfixes.Add(hotfix);
        _pendingWrites.Add(StagedView.PutOrDelete(hotfix.Key, hotfix.NewValue()));
    }

    private void AppendEvent(EventKind kind) => AppendEvent(kind, _actor.Message);

    private void AppendEvent(EventKind kind, string message)
    {
        ReleaseEvent entry =
            new() { Kind = kind, TimeMs = _actor.Origin.UnixTimeMs, Release = Decision.Release, Ring = Decision.Ring, Message = message };
        if (_actor.Name is { } name)
            entry.Author = name;
        NewEvents.Add(entry);
        WebhookQueue.Append(Decision, entry);
        if (Decision.Log.Count > MaxHistoryEntries)
            Decision.Log.RemoveAt(0);
        RemoveAll(Decision.EventKeys, keys => keys.Sequence < Decision.Log[0].Sequence);
    }

    /// <summary>
    /// Drops old releases. Invariant: if a release is kept, so are all later completed ones. <see cref="RingCommands"/> and rollbacks rely
    /// on this.
    /// </summary>
    private void PruneOldReleases()
    {
        long oldest = Decision.CompletedReleases().TakeLast(MaxCompletedReleases).First().Id;
        Release[] oldAborted = [.. Decision.Releases.Where(static release => release.State == State.Aborted).SkipLast(MaxAbortedReleases)];
        RemoveReleases(release => release.Id < oldest || oldAborted.Contains(release));
        // Forget a hotfix once it has been lifted and is older than every release that we keep. Those releases were all made after the
        // hotfix, so rolling back to one of them cannot undo it.
        RemoveAll(Decision.Hotfixes, fix => fix.IsLifted && fix.Id < oldest);
    }

    private void RemoveReleases(Func<Release, bool> isObsolete)
    {
        foreach (Release release in Decision.Releases.Where(isObsolete))
            _changeRecords[release.Id] = default;
        RemoveAll(Decision.Releases, isObsolete);
    }

    private static void RemoveAll<T>(IList<T> items, Func<T, bool> matches)
    {
        for (int i = items.Count - 1; i >= 0; i--)
        {
            if (matches(items[i]))
                items.RemoveAt(i);
        }
    }

    private void RequireRelease()
    {
        if (Decision.Release == 0)
        {
            throw ServerError.FailedPrecondition(
                $"table '{Decision.Table}' has no release in progress; `regatta release log {Decision.Table}` shows how the last one ended")
                .ToException();
        }
    }

    private void RequireRunning()
    {
        RequireRelease();
        if (Decision.Phase == ReleasePhase.Interrupted)
            throw InvalidStateError(
                $"was interrupted by a restore or promotion; run `regatta release resume {Decision.Table}`, or abort it");
    }

    private ServerException InvalidStateError(string state) => ServerError.FailedPrecondition(
        $"release {Decision.NameOf(Decision.Release, _actor.CanReadValues)} of table '{Decision.Table}' {state}").ToException();
}
