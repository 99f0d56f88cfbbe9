using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog.Log;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;
using Regatta.Tables.Groups;
using Regatta.Tables.Repairs;
using Regatta.Tables.Site;
using Regatta.Tables.Snapshots;
using Regatta.Tables.State;
using Regatta.Transport;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Replaces a damaged copy of a table with a snapshot. Nothing changes until the snapshot is on this disk, is verified, and continues the
/// copy's history. The switch is the single write of <see cref="SnapshotInstall"/>, so a crash leaves one or the other.
/// </summary>
/// <remarks>Methods throw if the source cannot supply such a snapshot now. They block on the disk, and must not overlap.</remarks>
internal sealed class TableRepair(
    NodeDirectory directory, StorageEnvironment environment, GroupContext context, GroupLifecycle lifecycle, SnapshotFetchLimiter fetches,
    GroupSlot slot, SnapshotDownloadPaths paths)
{
    private const string LogConflictReason = "its history does not contain the last changes in this node's Raft log";

    // Finding that out takes a transfer of the whole table.
    private static readonly TimeSpan LogConflictRetryDelay = TimeSpan.FromHours(1);

    private readonly GroupSpec _spec = slot.Spec!;

    /// <summary>Any node will do, because a snapshot holds only committed entries. So a repair needs no Raft leader.</summary>
    /// <param name="mayLag">
    /// Whether the peer may lack entries that this node's log still has. Only for a closed table: without it, the peer may have no majority
    /// to catch up from.
    /// </param>
    public async Task RepairFromPeerAsync(IPeer peer, bool mayLag, CancellationToken cancellationToken)
    {
        await FetchAsync(peer, new SnapshotOpenRequest(0), cancellationToken).ConfigureAwait(false);
        // A leader that applies nothing would hold up the site's writes.
        if (slot.Group?.Current is { } group)
        {
            using TimeLimit timeout = new(context.Options.ReadBarrierTimeout, context.Time, cancellationToken);
            await group.TransferLeadershipAsync([peer.NodeId], timeout.Token).ConfigureAwait(false);
        }

        await WithApplySuspendedAsync(async copy =>
        {
            long minIndex = mayLag ? context.Log.ReadHardState(_spec.GroupId)?.SnapshotIndex ?? 0 : copy.MinResumeIndex;
            FetchedSnapshot fetched = await FetchAsync(peer, new SnapshotOpenRequest(minIndex), cancellationToken).ConfigureAwait(false);
            bool isBehind = fetched.Applied.Index < copy.MinResumeIndex;
            if (isBehind && !LogHasEntry(fetched.Applied))
                throw RejectSnapshot(DescribeDivergence(copy.Applied!.Value));
            GroupMembers? members = await MembersRequest.SendAsync(
                peer, _spec.GroupId, fetched.Applied.Index, context.Members, cancellationToken).ConfigureAwait(false);
            await InstallAsync(copy, fetched with { Members = members }, !isBehind && SnapshotContains(copy.Applied)).ConfigureAwait(false);
        }).ConfigureAwait(false);
    }

    /// <summary>
    /// The snapshot takes the place of all entries that the node has applied. Only a site's single node may take a later revision, because
    /// all nodes must have the same state at each log index.
    /// </summary>
    public async Task FromUpstreamAsync(RepairUpstream upstream, CancellationToken cancellationToken)
    {
        if (slot.UpstreamConflictFoundAt is { } foundAt && context.Time.GetElapsedTime(foundAt) < LogConflictRetryDelay)
            throw new IOException(LogConflictReason);
        AppliedState localState = InspectCopy().Applied ?? new AppliedState(0, 0, 0, _spec.Incarnation, default);
        RemoteSitePeer peer = new(upstream.CreateSnapshotCall(localState.Epoch));
        long minRevision = await upstream.VerifyHistory(localState, cancellationToken).ConfigureAwait(false)
            ?? throw RejectSnapshot(DescribeDivergence(localState));
        await FetchAsync(peer, new SnapshotOpenRequest(0, minRevision), cancellationToken).ConfigureAwait(false);
        await WithApplySuspendedAsync(async copy =>
        {
            UnflushedLog? unflushed = slot.Group is null ? new(context.Log, _spec.GroupId, localState) : null;
            AppliedState last = unflushed?.PredictStateAfterReplay() ?? copy.Applied!.Value;
            HandoverPosition? handover = unflushed?.FindHandover();
            SnapshotOpenRequest request = new(0, Math.Max(minRevision, handover?.Revision ?? last.Revision));
            FetchedSnapshot fetched = await FetchAsync(peer, request, cancellationToken).ConfigureAwait(false);
            bool isContained = SnapshotContains(copy.Applied) && last.Revision == copy.Applied?.Revision;
            if (!isContained && unflushed is not null && ReadSnapshot(unflushed.HasConflict))
            {
                slot.UpstreamConflictFoundAt = context.Time.GetTimestamp();
                throw RejectSnapshot(LogConflictReason);
            }

            AppliedState state = TableStore.ReadFlushed(paths.CompleteFilesDirectory);
            if (state.Epoch < handover?.Epoch)
                throw RejectSnapshot("it lacks this site's last writes before the handover");
            if (!context.Members.IsSingleNode && (unflushed is not null || !IsSameState(last, state)))
                throw new IOException("a site of several nodes needs a copy at exactly its own revision, and without leases");
            // Replication handles a change of the leader site: it hands over revocations first, and records the writes that it gives up.
            if (!isContained && state.Epoch != last.Epoch && slot.Group is not null)
                throw RejectSnapshot("the table must first follow the new leader site");
            if (await upstream.VerifyHistory(state, cancellationToken).ConfigureAwait(false) is not { } requiredRevision
                || requiredRevision > state.Revision)
                throw RejectSnapshot("it has aborted a release or changed its history during the transfer");
            if (!isContained && slot.Group is null)
                await GroupQuarantine.CopyLogAsync(directory, context.Log, _spec.GroupId).ConfigureAwait(false);
            // The files no longer match their manifest from here on, so no fetch may resume with them.
            File.Delete(paths.ManifestPath);
            TableStore.SetAppliedIndexAndTerm(paths.CompleteFilesDirectory, last.Index, last.Term, environment);
            await InstallAsync(
                copy, fetched with { Applied = TableStore.ReadFlushed(paths.CompleteFilesDirectory), LeaderTerm = 0 }, isContained)
                .ConfigureAwait(false);
        }).ConfigureAwait(false);
    }

    /// <summary>
    /// Keeps an open table at its revision, because it would overtake every snapshot. The node still votes and stores entries. The wait is
    /// short: a second fetch transfers only the files that have changed since the first.
    /// </summary>
    private async Task WithApplySuspendedAsync(Func<DamagedCopy, Task> action)
    {
        TableGroup? group = slot.Group?.Current;
        group?.SuspendApplying(true);
        try
        {
            await action(InspectCopy()).ConfigureAwait(false);
        }
        finally
        {
            group?.SuspendApplying(false);
        }
    }

    private DamagedCopy InspectCopy()
    {
        if (slot is { Group: not null, Storage.Current: { Applied: var applied } store })
            return new DamagedCopy(store.Directory, applied, applied.Index);
        HardState hardState = context.Log.ReadHardState(_spec.GroupId) ?? default;
        string path = directory.GetTableCopies(_spec.GroupId).PathOf(hardState.TableCopyId);
        AppliedState? state = TableFileVerifier.FindFlushedState(path);
        return new DamagedCopy(path, state, Math.Max(hardState.SnapshotIndex, state?.Index ?? 0));
    }

    private Task<FetchedSnapshot> FetchAsync(IPeer peer, SnapshotOpenRequest request, CancellationToken cancellationToken) =>
        fetches.RunAsync(
            _spec.GroupId,
            async () =>
            {
                using SemaphoreScope held = await slot.SnapshotFetchLock.EnterAsync(cancellationToken).ConfigureAwait(false);
                SnapshotFetch fetch = new(
                    paths, _spec.GroupId, _spec.Incarnation, fetches.CreateOptions(slot, mustShrink: false, isForMajority: false),
                    context.Time, context.Loggers.CreateLogger<SnapshotFetch>());
                return await fetch.RunAsync(peer, request, cancellationToken).ConfigureAwait(false);
            },
            cancellationToken);

    /// <summary>Whether the fetched snapshot's history contains the given state. False if that is unknown; throws if it does not.</summary>
    private bool SnapshotContains(AppliedState? state)
    {
        if (state is not { Revision: > 0 } local)
            return state is not null;
        bool? contains = ReadSnapshot(snapshot => RepairRules.SnapshotContainsState(snapshot, local));
        if (contains == false)
            throw RejectSnapshot(DescribeDivergence(local));
        return contains == true;
    }

    /// <summary>Whether this node's log has the given entry, and so leads from there to all that the node has applied.</summary>
    private bool LogHasEntry(in AppliedState state) => context.Log.ReadHardState(_spec.GroupId) is { } hardState && state.Term
        == (state.Index == hardState.SnapshotIndex
            ? hardState.SnapshotTerm
            : LogRecord.ReadTerm(context.Log.ReadEntry(_spec.GroupId, state.Index)));

    private T ReadSnapshot<T>(Func<ITableStore, T> read)
    {
        string scratchPath = Path.Combine(directory.ScratchPath, $"repair{_spec.GroupId}");
        try
        {
            DurableFile.LinkFiles(paths.CompleteFilesDirectory, scratchPath);
            using TableStore snapshot = TableStore.Open(scratchPath, _spec.Incarnation, environment);
            return read(snapshot);
        }
        finally
        {
            Directory.Delete(scratchPath, recursive: true);
        }
    }

    // Leases differ between sites at the same revision. A rebased snapshot is never marked as retiring.
    private bool IsSameState(in AppliedState local, in AppliedState snapshot) =>
        !local.IsPendingDeleteOrReplace
        && (local.Revision, local.Chain, local.Compacted) == (snapshot.Revision, snapshot.Chain, snapshot.Compacted)
        && ReadSnapshot(static table => table.CountLeases()) == 0 && slot.Storage!.Store.CountLeases() == 0;

    private static string DescribeDivergence(in AppliedState local) =>
        $"its history does not contain revision {local.Revision} of this node";

    private IOException RejectSnapshot(string reason)
    {
        paths.Remove();
        return new IOException(reason);
    }

    /// <param name="isContained">Whether the snapshot is known to have all that the copy had. If not, the copy goes to quarantine.</param>
    private async Task InstallAsync(DamagedCopy copy, FetchedSnapshot fetched, bool isContained)
    {
        if (slot.Group is not null)
        {
            await lifecycle.RestartAsync(slot, group =>
            {
                Prepare();
                SnapshotInstall.Run(slot.Storage!, context.Log, fetched, replaced: null);
                return isContained && group.UnavailableReason is null;
            }).ConfigureAwait(false);
            return;
        }

        using SemaphoreScope held = await slot.LifecycleLock.EnterAsync(CancellationToken.None).ConfigureAwait(false);
        Prepare();
        await SnapshotInstall.RunAsync(directory.GetTableCopies(_spec.GroupId), context.Log, fetched, vote: 0).ConfigureAwait(false);
        slot.OpenFailure = null;

        void Prepare()
        {
            if (slot.Damage is null || InspectCopy() != copy)
                throw new IOException("the table has changed during the repair");
            if (!isContained && Directory.Exists(copy.Directory))
                new ReplacedHistory(_spec.Name, 1, 0, 0, context.Time.GetUtcNow()).Write(copy.Directory);
            // The node must not serve such a snapshot until it has heard from a Raft leader.
            if (DivergenceMarker.ExistsIn(copy.Directory) || fetched.Applied.Index < copy.MinResumeIndex)
                DivergenceMarker.Set(paths.CompleteFilesDirectory);
        }
    }

    /// <param name="Applied">What the copy has applied, or null if the damage hides that.</param>
    /// <param name="MinResumeIndex">The lowest log index from which this node can continue without going back.</param>
    private sealed record DamagedCopy(string Directory, AppliedState? Applied, long MinResumeIndex);
}
