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
    NodeDirectory directory, StorageEnvironment environment, GroupContext context, GroupLifecycle lifecycle, SnapshotFetches fetches,
    GroupSlot slot, SnapshotPaths paths)
{
    private const string Contradicted = "its history does not contain the last changes in this node's Raft log";

    // Finding that out takes a transfer of the whole table.
    private static readonly TimeSpan ContradictionTtl = TimeSpan.FromHours(1);

    private readonly GroupSpec _spec = slot.Spec!;

    /// <summary>Any node will do, because a snapshot holds only committed entries. So a repair needs no Raft leader.</summary>
    /// <param name="mayLag">
    /// Whether the peer may lack entries that this node's log still has. Only for a closed table: without it, the peer may have no majority
    /// to catch up from.
    /// </param>
    public async Task FromPeerAsync(IPeer peer, bool mayLag, CancellationToken cancellationToken)
    {
        await FetchAsync(peer, new SnapshotOpenRequest(0), cancellationToken).ConfigureAwait(false);
        // A leader that applies nothing would hold up the site's writes.
        if (slot.Group?.Current is { } group)
        {
            using TimeLimit limit = new(context.Options.BarrierTimeout, context.Time, cancellationToken);
            await group.TransferLeadershipAsync([peer.NodeId], limit.Token).ConfigureAwait(false);
        }

        await WhileSuspendedAsync(async copy =>
        {
            long min = mayLag ? context.Log.ReadHardState(_spec.GroupId)?.SnapshotIndex ?? 0 : copy.Index;
            FetchedSnapshot fetched = await FetchAsync(peer, new SnapshotOpenRequest(min), cancellationToken).ConfigureAwait(false);
            bool lags = fetched.Applied.Index < copy.Index;
            if (lags && !HasEntry(fetched.Applied))
                throw Reject(OtherHistory(copy.State!.Value));
            GroupMembers? members = await MembersRequest.AskAsync(
                peer, _spec.GroupId, fetched.Applied.Index, context.Members, cancellationToken).ConfigureAwait(false);
            await InstallAsync(copy, fetched with { Members = members }, !lags && Contains(copy.State)).ConfigureAwait(false);
        }).ConfigureAwait(false);
    }

    /// <summary>
    /// The snapshot takes the place of all entries that the node has applied. Only a site's single node may take a later revision, because
    /// all nodes must have the same state at each log index.
    /// </summary>
    public async Task FromUpstreamAsync(RepairUpstream upstream, CancellationToken cancellationToken)
    {
        if (slot.ContradictedAt is { } at && context.Time.GetElapsedTime(at) < ContradictionTtl)
            throw new IOException(Contradicted);
        AppliedState known = Inspect().State ?? new AppliedState(0, 0, 0, _spec.Incarnation, default);
        RemoteSitePeer peer = new(upstream.Files(known.Epoch));
        long min = await upstream.Confirm(known, cancellationToken).ConfigureAwait(false) ?? throw Reject(OtherHistory(known));
        await FetchAsync(peer, new SnapshotOpenRequest(0, min), cancellationToken).ConfigureAwait(false);
        await WhileSuspendedAsync(async copy =>
        {
            UnflushedLog? unflushed = slot.Group is null ? new(context.Log, _spec.GroupId, known) : null;
            AppliedState last = unflushed?.Replay() ?? copy.State!.Value;
            FetchedSnapshot fetched = await FetchAsync(peer, new SnapshotOpenRequest(0, Math.Max(min, last.Revision)), cancellationToken)
                .ConfigureAwait(false);
            bool isContained = Contains(copy.State) && last.Revision == copy.State?.Revision;
            if (!isContained && unflushed is not null && ReadSnapshot(unflushed.Contradicts))
            {
                slot.ContradictedAt = context.Time.GetTimestamp();
                throw Reject(Contradicted);
            }

            AppliedState state = TableStore.ReadFlushed(paths.State);
            if (!context.Members.IsAlone && (unflushed is not null || !IsSameState(last, state)))
                throw new IOException("a site of several nodes needs a copy at exactly its own revision, and without leases");
            // Replication handles a change of the leader site: it hands over revocations first, and records the writes that it gives up.
            if (!isContained && state.Epoch != last.Epoch && slot.Group is not null)
                throw Reject("the table must first follow the new leader site");
            if (await upstream.Confirm(state, cancellationToken).ConfigureAwait(false) is not { } valid || valid > state.Revision)
                throw Reject("it has aborted a release or changed its history during the transfer");
            if (!isContained && slot.Group is null)
                await GroupQuarantine.CopyLogAsync(directory, context.Log, _spec.GroupId).ConfigureAwait(false);
            // The files no longer match their manifest from here on, so no fetch may resume with them.
            File.Delete(paths.Manifest);
            TableStore.Rebase(paths.State, last.Index, last.Term, environment);
            await InstallAsync(copy, fetched with { Applied = TableStore.ReadFlushed(paths.State), LeaderTerm = 0 }, isContained)
                .ConfigureAwait(false);
        }).ConfigureAwait(false);
    }

    /// <summary>
    /// Keeps an open table at its revision, because it would overtake every snapshot. The node still votes and stores entries. The wait is
    /// short: a second fetch transfers only the files that have changed since the first.
    /// </summary>
    private async Task WhileSuspendedAsync(Func<DamagedCopy, Task> finish)
    {
        TableGroup? group = slot.Group?.Current;
        group?.SuspendApplying(true);
        try
        {
            await finish(Inspect()).ConfigureAwait(false);
        }
        finally
        {
            group?.SuspendApplying(false);
        }
    }

    private DamagedCopy Inspect()
    {
        if (slot is { Group: not null, State.Current: { Applied: var applied } store })
            return new DamagedCopy(store.Directory, applied, applied.Index);
        HardState hard = context.Log.ReadHardState(_spec.GroupId) ?? default;
        string path = directory.States(_spec.GroupId).PathOf(hard.State);
        AppliedState? state = TableChecksums.FindState(path);
        return new DamagedCopy(path, state, Math.Max(hard.SnapshotIndex, state?.Index ?? 0));
    }

    private Task<FetchedSnapshot> FetchAsync(IPeer peer, SnapshotOpenRequest min, CancellationToken cancellationToken) => fetches.RunAsync(
        _spec.GroupId,
        async () =>
        {
            await slot.Fetching.WaitAsync(cancellationToken).ConfigureAwait(false);
            try
            {
                SnapshotFetch fetch = new(
                    paths, _spec.GroupId, _spec.Incarnation, fetches.OptionsFor(slot, mustShrink: false, isForMajority: false),
                    context.Time, context.Loggers.CreateLogger<SnapshotFetch>());
                return await fetch.RunAsync(peer, min, cancellationToken).ConfigureAwait(false);
            }
            finally
            {
                slot.Fetching.Release();
            }
        },
        cancellationToken);

    /// <summary>Whether the fetched snapshot's history contains the given state. False if that is unknown; throws if it does not.</summary>
    private bool Contains(AppliedState? state)
    {
        if (state is not { Revision: > 0 } own)
            return state is not null;
        bool? contains = ReadSnapshot(snapshot => RepairRules.Contains(snapshot, own));
        return contains == false ? throw Reject(OtherHistory(own)) : contains == true;
    }

    /// <summary>Whether this node's log has the given entry, and so leads from there to all that the node has applied.</summary>
    private bool HasEntry(in AppliedState state) => context.Log.ReadHardState(_spec.GroupId) is { } hard && state.Term
        == (state.Index == hard.SnapshotIndex ? hard.SnapshotTerm : LogRecord.Term(context.Log.ReadEntry(_spec.GroupId, state.Index)));

    private T ReadSnapshot<T>(Func<ITableReader, T> read)
    {
        string links = Path.Combine(directory.ScratchPath, $"repair{_spec.GroupId}");
        try
        {
            DurableFile.LinkFiles(paths.State, links);
            using TableStore snapshot = TableStore.Open(links, _spec.Incarnation, environment);
            return read(snapshot);
        }
        finally
        {
            Directory.Delete(links, recursive: true);
        }
    }

    // Leases differ between sites at the same revision. A rebased snapshot is never marked as retiring.
    private bool IsSameState(in AppliedState own, in AppliedState snapshot) =>
        !own.IsRetiring && (own.Revision, own.Chain, own.Compacted) == (snapshot.Revision, snapshot.Chain, snapshot.Compacted)
        && ReadSnapshot(static table => table.ReadLeases(false)) is [] && slot.State!.Store.ReadLeases(false) is [];

    private static string OtherHistory(in AppliedState own) => $"its history does not contain revision {own.Revision} of this node";

    private IOException Reject(string reason)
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
                SnapshotInstall.Run(slot.State!, context.Log, fetched, replaced: null);
                return isContained && group.Withheld is null;
            }).ConfigureAwait(false);
            return;
        }

        await slot.Lock.WaitAsync().ConfigureAwait(false);
        try
        {
            Prepare();
            await SnapshotInstall.RunAsync(directory.States(_spec.GroupId), context.Log, fetched, vote: 0).ConfigureAwait(false);
            slot.OpenFailure = null;
        }
        finally
        {
            slot.Lock.Release();
        }

        void Prepare()
        {
            if (slot.Damage is null || Inspect() != copy)
                throw new IOException("the table has changed during the repair");
            if (!isContained && Directory.Exists(copy.Directory))
                new ReplacedHistory(_spec.Name, 1, 0, 0, context.Time.GetUtcNow()).Write(copy.Directory);
            // The node must not serve such a snapshot until it has heard from a Raft leader.
            if (DivergedMark.IsIn(copy.Directory) || fetched.Applied.Index < copy.Index)
                DivergedMark.Set(paths.State);
        }
    }

    /// <param name="State">What the copy has applied, or null if the damage hides that.</param>
    /// <param name="Index">The lowest log index from which this node can continue without going back.</param>
    private sealed record DamagedCopy(string Directory, AppliedState? State, long Index);
}
