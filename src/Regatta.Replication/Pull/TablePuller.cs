using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Replication.Feed;
using Regatta.Security.Connections;
using Regatta.Storage;
using Regatta.Tables;

namespace Regatta.Replication.Pull;

/// <summary>
/// Replicates one table from the leader site: requests the changes after the applied revision, and proposes them to the table's Raft group.
/// A batch is applied only if it starts right after the table's revision, so it is safe for several nodes to pull at once, or to stop at
/// any time.
/// </summary>
/// <param name="group">The table's Raft group, which this node leads or led until just now.</param>
/// <param name="name">The table's name at the leader site.</param>
/// <param name="comparesHistory">
/// Whether to check that both sites have the same history of the table. False for a Go Regatta leader site, which does not support the
/// check.
/// </param>
/// <param name="snapshots">Fetches snapshots. If null, a table that needs a snapshot stops replicating and reports why.</param>
public sealed partial class TablePuller(
    ITableGroup group, string name, Incarnation incarnation, bool comparesHistory, ILeaderSiteClient site, PullOptions options,
    Random random, TimeProvider time, ILogger logger,
    ISnapshotSource? snapshots = null)
{
    private volatile PullStatus _state = new(PullState.CatchingUp, "", 0, 0);
    private TaskCompletionSource _retryRequested = new();
    private long _firstFailureAt;

    /// <summary>A stream that starts after this revision leads to a snapshot; see <see cref="PullOptions.MaxKeysPerRevision"/>.</summary>
    private long _revisionBeforeOversized = -1;

    /// <summary>
    /// The epoch of the leader site that this site follows. A table that is still in an earlier epoch might contain writes that the leader
    /// site lacks. The puller discards those writes.
    /// </summary>
    public SiteEpoch Epoch { get; init; }

    internal string Table => name;

    /// <summary>
    /// A callback that can pause replication. It is called before changes or a snapshot are applied, and returns a reason to wait, or null
    /// to proceed. Its argument is the local timestamp at which the stream's first message, or the snapshot, arrived.
    /// </summary>
    public Func<long, PullPause?>? GetPause { get; init; }

    /// <summary>Called whenever a change stream ends. By then, <see cref="Status"/> holds the reason. Must not block.</summary>
    public Action? StreamEnded { get; init; }

    /// <summary>
    /// Returns a task that completes when this node next has a new, working connection to its upstream. That ends the backoff after a
    /// failed connection, but not after a refusal.
    /// </summary>
    public Func<Task>? NextReconnection { get; init; }

    public int SnapshotAttempts { get => Volatile.Read(ref field); private set => Volatile.Write(ref field, value); }

    /// <summary>Whether the leader site has accepted the table's history, and sends its changes. The table might still lag.</summary>
    public bool IsStreaming => _state.State == PullState.Following;

    public PullStatus Status
    {
        get
        {
            PullStatus current = _state;
            bool isBehind = group.Reader.Revision < current.LeaderSiteRevision;
            return current with
            {
                State = current.State == PullState.Following && isBehind ? PullState.CatchingUp : current.State,
                BehindBytes = isBehind ? current.BehindBytes : 0,
            };
        }
    }

    /// <summary>Skips the current retry delay. Call this after switching to another relay or leader site. Thread-safe.</summary>
    public void RetryNow() => Interlocked.Exchange(ref _retryRequested, new()).SetResult();

    /// <summary>Replicates the table until cancelled. Opens a new change stream whenever one ends or fails.</summary>
    public async Task RunAsync(CancellationToken cancellationToken)
    {
        Backoff backoff = new(options.MinBackoff, options.MaxBackoff, random);
        while (!cancellationToken.IsCancellationRequested)
        {
            Task retry = Volatile.Read(ref _retryRequested).Task;
            Task? reconnection = NextReconnection?.Invoke();
            TimeSpan delay;
            try
            {
                delay = await ReplicateAsync(backoff, cancellationToken).ConfigureAwait(false) ?? backoff.Next();
            }
            catch (OperationCanceledException) when (cancellationToken.IsCancellationRequested)
            {
                return;
            }
            catch (LeaderSiteException e) when (e.Failure == LeaderSiteFailure.NoTable && name == LeaderSiteTables.CatalogueTableName)
            {
                SetState(PullState.Fenced,
                    "fenced: the leader site has no catalogue, because it runs Go Regatta, but this site's data came from a leader site "
                    + "that does not; check replication.leader-address");
                delay = backoff.Next();
            }
            catch (LeaderSiteException e)
            {
                // Leaving a node that works says nothing about the leader site, so it must not suggest a promotion.
                bool wasHealthy = e.IsNodeSwitch && _state.State is PullState.Following or PullState.CatchingUp;
                SetState(wasHealthy ? PullState.CatchingUp : StateOf(e.Failure), e.Message);
                if (e.IsConnectionFailure && reconnection is not null)
                    retry = Task.WhenAny(retry, reconnection);
                delay = backoff.Next();
            }
            catch (Exception e) when (e is InvalidDataException or StorageException)
            {
                SetState(PullState.Refused, e.Message);
                delay = backoff.Next();
            }
            catch (TableClosedException)
            {
                // The table is closed because it is being deleted or its state is being replaced. Retry later.
                delay = backoff.Next();
            }

            StreamEnded?.Invoke();
            await WaitForDiskSpaceAsync(cancellationToken).ConfigureAwait(false);
            if (await Task.WhenAny(retry, DelayAsync(delay, cancellationToken)).ConfigureAwait(false) == retry)
                backoff.Reset();
        }
    }

    /// <summary>Records a failed attempt to reach the leader site.</summary>
    /// <returns>The time since the first of the consecutive failures, which is zero for the first itself.</returns>
    private TimeSpan RecordUnreachable()
    {
        long now = time.GetTimestamp();
        if (_state.State != PullState.LeaderUnreachable)
            _firstFailureAt = now;
        return time.GetElapsedTime(_firstFailureAt, now);
    }

    private static PullState StateOf(LeaderSiteFailure failure) => failure switch
    {
        LeaderSiteFailure.Unreachable => PullState.LeaderUnreachable,
        LeaderSiteFailure.SnapshotFetchFailed => PullState.Snapshot,
        _ => PullState.Refused,
    };

    /// <summary>Opens a change stream from the leader site, and applies its changes until it ends.</summary>
    /// <returns>How long to wait before opening the next stream, or null to use the backoff delay.</returns>
    private async Task<TimeSpan?> PullAsync(Backoff backoff, CancellationToken cancellationToken)
    {
        // Wait until the proposals of any earlier puller are applied. Otherwise we would fetch the same changes again, only to skip them.
        BarrierOutcome barrier = await group.ReadBarrierAsync(cancellationToken).ConfigureAwait(false);
        if (!barrier.Succeeded)
        {
            SetState(PullState.CatchingUp, barrier.Reason ?? "");
            return null;
        }

        PulledBatchBuilder history = new(incarnation, group.Reader.Revision, options.MaxNoOpFilledGap);
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        PulledChangeProposer proposer = new(group, options.MaxBufferedBytes, cancellation, cancellationToken)
        {
            MaxKeysPerRevision = snapshots is null ? long.MaxValue : options.MaxKeysPerRevision,
        };
        (long compacted, Task compactTask) = (0, Task.CompletedTask);
        long? firstResponseAt = null;
        try
        {
            await foreach (PulledItem item in site.PullAsync(name, PositionAfter(history.LastBatchedRevision), cancellation.Token)
                .ConfigureAwait(false))
            {
                firstResponseAt ??= time.GetTimestamp();
                // A paused table reads no messages. If it missed a change of node, it would subscribe only after the catalogue.
                if (item.Item is FeedItem.Commands
                    && !await WaitWhilePausedAsync(firstResponseAt.Value, item.StreamLeft, cancellation.Token).ConfigureAwait(false))
                    return null;
                if (AnnouncesLongHistory(item, history.LastBatchedRevision))
                {
                    _longHistoryAnnouncement = item;
                    return TimeSpan.Zero;
                }

                PullInterruption? overflow = BufferAbortedRelease(proposer, item);
                if ((FindInterruption(item, history.LastBatchedRevision) ?? overflow) is { } interruption)
                {
                    if (interruption.State is PullState.Fenced or PullState.LeaderBehind)
                        await FlushDivergedChangesAsync(proposer, cancellationToken).ConfigureAwait(false);
                    bool hasSurplus = HasSurplusWrites(interruption);
                    bool shouldAdopt = ShouldAdopt(interruption, history.LastBatchedRevision) && !hasSurplus;
                    if (hasSurplus)
                        interruption = new PullInterruption(PullState.Snapshot,
                            $"another site leads now, and does not have all writes up to revision {history.LastBatchedRevision} "
                                + "of this site; fetching its table");
                    else if (shouldAdopt)
                        interruption = interruption with
                        {
                            State = PullState.Snapshot,
                            Reason =
                                $"adopting the leader site's table, which replaces revision {history.LastBatchedRevision} of this site",
                        };
                    if (interruption.State == PullState.Snapshot)
                        await WaitWhilePausedAsync(firstResponseAt.Value, abort: null, cancellation.Token).ConfigureAwait(false);

                    // Do not record the leader site's revision if the table has diverged, because the two sites' revisions are then not
                    // comparable.
                    SetState(
                        interruption, interruption.State is PullState.Snapshot or PullState.LeaderBehind && !shouldAdopt ? item : null);
                    if (interruption.State != PullState.Snapshot || snapshots is null)
                        return null;
                    SnapshotAttempts++;
                    long minRevision =
                        await NegotiateMinSnapshotRevisionAsync(history.LastBatchedRevision, hasSurplus, cancellationToken)
                            .ConfigureAwait(false);
                    await InstallSnapshotAsync(snapshots, item, minRevision, history.LastBatchedRevision, shouldAdopt, cancellationToken)
                        .ConfigureAwait(false);
                    ClearDivergence();
                    backoff.Reset();
                    return TimeSpan.Zero;
                }

                backoff.Reset();
                ClearDivergence();
                ReplicatedBatch? batch = item.Item is FeedItem.Commands { Items: var commands } ? history.NextBatch(commands) : null;
                if (batch is not null && DiskPolicy?.GetShortageReason(batch) is { } shortage)
                {
                    await InstallSmallerSnapshotAsync(batch, shortage, item, cancellationToken).ConfigureAwait(false);
                    return TimeSpan.Zero;
                }

                MarkFollowing(item);
                if (batch is not null)
                {
                    _diskBackoff.Reset();
                    await proposer.AddAsync(batch, cancellation.Token).ConfigureAwait(false);
                }

                if (item.CompactedRevision > compacted)
                    (compacted, compactTask) =
                        (item.CompactedRevision, CompactAsync(compactTask, item.CompactedRevision, cancellation.Token));
            }

            return options.PollInterval;
        }
        catch (OperationCanceledException) when (proposer.FailureReason is not null && !cancellationToken.IsCancellationRequested)
        {
            SetState(PullState.CatchingUp, proposer.FailureReason);
            return null;
        }
        finally
        {
            await proposer.DrainAsync().ConfigureAwait(false);
            _revisionBeforeOversized = proposer.RevisionBeforeOversized ?? _revisionBeforeOversized;
            CancelNow(cancellation);
            await compactTask.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }
    }

    /// <summary>
    /// Waits for the given time, or until cancelled. Unlike Task.Delay, it resumes on the thread that cancels it, which keeps simulation
    /// tests on one thread.
    /// </summary>
    internal async Task DelayAsync(TimeSpan delay, CancellationToken cancellationToken)
    {
        TaskCompletionSource done = new();
        using ITimer timer = time.CreateTimer(
            static done => ((TaskCompletionSource)done!).TrySetResult(), done, delay, Timeout.InfiniteTimeSpan);
        using CancellationTokenRegistration registration = cancellationToken.UnsafeRegister(
            static done => ((TaskCompletionSource)done!).TrySetResult(), done);
        await done.Task.ConfigureAwait(false);
    }

    /// <returns>False if <paramref name="abort"/> has completed while the table must still wait.</returns>
    private async ValueTask<bool> WaitWhilePausedAsync(long firstResponseAt, Task? abort, CancellationToken cancellationToken)
    {
        while (GetPause?.Invoke(firstResponseAt) is { } pause)
        {
            if (abort is { IsCompleted: true })
                return false;
            // Report the table as CatchingUp while it waits. If it is in the Snapshot state, do so only when there is a reason to show to
            // the operator.
            if (pause.Reason.Length > 0 || _state.State != PullState.Snapshot)
                SetState(PullState.CatchingUp, pause.Reason);
            await Task.WhenAny(pause.Changed, abort ?? pause.Changed).WaitAsync(cancellationToken).ConfigureAwait(false);
        }

        return true;
    }

    private FeedPosition PositionAfter(long revision)
    {
        // Send the table's incarnation even when we send no history hash. The reply then reveals which software the leader site runs:
        // Regatta replies with its own incarnation, and Go Regatta does not.
        ChainHash? chain = comparesHistory && revision > 0 && group.Reader.ReadChainHash(revision) is { Found: true } read
            ? read.Chain
            : null;
        // Read the table's epoch after its revision. If we sent a new revision with an old epoch, a lagging relay could wrongly conclude
        // that this table has diverged.
        return new FeedPosition(revision + 1, incarnation, chain) { FollowedEpoch = Epoch, TableEpoch = group.Reader.Epoch };
    }

    /// <param name="lastItem">The leader site's last message.</param>
    /// <param name="revision">The table's revision that the leader site has judged.</param>
    /// <param name="isAdoption">Whether the operator has agreed to overwrite exactly that revision of a diverged table.</param>
    private async Task InstallSnapshotAsync(
        ISnapshotSource snapshots, PulledItem lastItem, long minRevision, long revision, bool isAdoption,
        CancellationToken cancellationToken)
    {
        StopHistoryDownload();
        try
        {
            InstallCommand install;
            if (lastItem.IsStaged)
            {
                long minStagedRevision = Math.Max(minRevision, Math.Max(lastItem.CompactedRevision, _releaseRevertRevision));
                install = await StageUnlessAbortedAsync(snapshots, minStagedRevision, cancellationToken).ConfigureAwait(false);
            }
            else
            {
                install = await StageAsync(snapshots, minRevision, cancellationToken).ConfigureAwait(false);
            }

            // A replaced leader site can still apply its own history break. The leader site must then jump past that, too.
            long current = group.Reader.Revision;
            if (isAdoption ? current != revision : current > revision && current >= install.Revision)
                throw new IOException($"the snapshot was meant to replace revision {revision}, but the table has changed since");
            ProposalOutcome outcome = await group.ProposeAsync(install, cancellationToken).ConfigureAwait(false);
            if (outcome.Result is not ReplicatedResult)
                throw new IOException(outcome.Reason ?? "the snapshot could not be proposed to the table's Raft group");
            _revisionBeforeOversized = -1;
            LogInstalled(name, group.GroupId, install.Revision);
        }
        catch (Exception e) when (e is IOException or TimeoutException)
        {
            throw new LeaderSiteException(
                LeaderSiteFailure.SnapshotFetchFailed, $"the table needs a snapshot and cannot get one: {e.Message}", e)
            { IsConnectionFailure = e.InnerException is LeaderSiteException { IsConnectionFailure: true } };
        }
    }

    /// <summary>
    /// Downloads a snapshot, then waits for as long as the <c>GetPause</c> callback pauses replication. The callback must be asked again
    /// after the download, because an interrupted download can resume from another node with a different history.
    /// </summary>
    private async Task<InstallCommand> StageAsync(ISnapshotSource snapshots, long minRevision, CancellationToken cancellationToken)
    {
        InstallCommand install =
            await snapshots.DownloadAndStageAsync(group, name, incarnation, minRevision, cancellationToken).ConfigureAwait(false);
        await WaitWhilePausedAsync(time.GetTimestamp(), abort: null, cancellationToken).ConfigureAwait(false);
        return install;
    }

    /// <summary>
    /// Sets the state to Following and records the leader site's revision, even if it is lower than before. Such a decrease is real, as
    /// after a restore from a backup. It cannot come from a lagging node, because the sender performs a linearizable read before it starts
    /// the stream.
    /// </summary>
    private void MarkFollowing(PulledItem item)
    {
        PullStatus previous = _state;
        _state = new PullStatus(PullState.Following, "", item.LeaderSiteRevision, item.Item.BytesBehind);
        if (previous.Reason.Length > 0)
            LogFollows(name, group.GroupId);
    }

    private void SetState(PullState state, string reason) => SetState(new PullInterruption(state, reason), lastItem: null);

    private void SetState(PullInterruption interruption, PulledItem? lastItem)
    {
        (PullState state, string reason, _) = interruption;
        PullStatus previous = _state;
        TimeSpan unreachableDuration = state == PullState.LeaderUnreachable ? RecordUnreachable() : TimeSpan.Zero;
        PullStatus next = previous with { State = state, Reason = reason, UnreachableDuration = unreachableDuration };
        // Record the leader site's revision even if it is lower than before. That happens when the site is restored from an older backup.
        _state = lastItem is { LeaderSiteRevision: > 0 } item
            ? next with { LeaderSiteRevision = item.LeaderSiteRevision, BehindBytes = item.Item.BytesBehind }
            : next;
        if (previous.Reason != reason && reason.Length > 0)
            LogWaits(name, group.GroupId, state, reason);
    }

    [LoggerMessage(
        LogLevel.Information, "Table {Table} (group {GroupId}) was replaced by a snapshot of the leader site at revision {Revision}")]
    private partial void LogInstalled(string table, long groupId, long revision);

    [LoggerMessage(LogLevel.Information, "Replication of table {Table} (group {GroupId}) resumed")]
    private partial void LogFollows(string table, long groupId);

    [LoggerMessage(LogLevel.Warning, "Replication of table {Table} (group {GroupId}) is interrupted ({State}): {Reason}")]
    private partial void LogWaits(string table, long groupId, PullState state, string reason);
}
