using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Platform;
using Regatta.RaftLog;
using Regatta.Server.Options;
using Regatta.Tables;
using Regatta.Tables.Disks;

namespace Regatta.Server.Catalogue;

/// <summary>The site's list of tables, stored in a system table that is replicated like any other.</summary>
/// <remarks>
/// A table is created or deleted in a single transaction, so if several callers race, exactly one succeeds. The revision that creates a
/// table determines its Raft group id and its incarnation number.
/// </remarks>
internal sealed class TableCatalogue(ITableGroup group, Guid historyId, TimeProvider time)
{
    private static readonly TimeSpan PollInterval = TimeSpan.FromSeconds(1);

    private volatile UpstreamKind _firstUpstreamKind = UpstreamKind.Native;
    private volatile CachedSiteNodes? _siteNodeCache;
    private volatile CachedBreakFloors? _breakFloorCache;
    private volatile CachedPromotions _promotionCache = new(CatalogueEpoch: default, Promotions: []);

    public ITableGroup Group { get; } = group;

    public RetirementMarks Retirements { get; } = new(group);

    /// <summary>A random id, generated with the first leader site, and shared by all sites that replicate its data.</summary>
    public Guid HistoryId => historyId;

    public Incarnation Incarnation => new(historyId, CatalogueKeys.CatalogueIncarnation);

    /// <summary>The kind of the leader site of epoch 0.</summary>
    public UpstreamKind FirstUpstreamKind
    {
        get => _firstUpstreamKind;
        init => _firstUpstreamKind = value;
    }

    /// <summary>The kind of the current leader site. It becomes native with the first promotion, and then stays so.</summary>
    /// <remarks>
    /// A follower site that is added after that promotion can wrongly report the first kind until it has synced the catalogue. This is
    /// harmless, because it serves no clients until then.
    /// </remarks>
    public UpstreamKind UpstreamKind
    {
        get
        {
            UpstreamKind first = FirstUpstreamKind;
            return first == UpstreamKind.Native || Epoch.Number == 0 ? first : UpstreamKind.Native;
        }
    }

    public SiteEpoch Epoch => Group.Reader.Epoch;

    public CatalogueVersion Version => new(Epoch, Group.Reader.Revision);

    /// <summary>Call this when a reply from the leader site contains this <c>HistoryId</c>. Only a native one sends it.</summary>
    public void RecordNativeLeaderSite() => _firstUpstreamKind = UpstreamKind.Native;

    public static GroupSpec CreateGroupSpec(Guid historyId)
    {
        GroupSpec spec = new(CatalogueKeys.CatalogueGroupId, "catalogue", new Incarnation(historyId, CatalogueKeys.CatalogueIncarnation));
        return spec with
        {
            FlushesEagerly = true,
            // Keep old changelog entries. A failed site can return weeks later, and its changelog might be the only record that some access
            // rights were revoked.
            IgnoresChangelogAge = true,
            IgnoresFullDisk = true,
            GetWorstAllowedDiskLevel = static (command, _) => AddsTable(command) ? DiskLevel.Normal : DiskLevel.Full,
        };
    }

    /// <summary><see cref="TxnResult.Succeeded"/> is false if the name is taken.</summary>
    public async ValueTask<ProposalOutcome> CreateAsync(string name, long epoch, CancellationToken cancellationToken)
    {
        (byte[] key, byte[] deletedKey) = (CatalogueKeys.TableKey(name), CatalogueKeys.DeletedTableKey(name));
        while (true)
        {
            long deletionRevision = GetModRevision(deletedKey);
            long firstRevision = FindDeletedTableRevision(name) is { } former ? NextBreakRevision(former) : 0;
            byte[] record = CatalogueRecordCodec.Encode(
                new TableRecord(CatalogueRecordCodec.CurrentFormat, name, time.GetUtcNow(), Epoch: epoch, First: firstRevision));
            ProposalOutcome outcome = await Group.ProposeAsync(
                new TxnCommand(
                    [Absent(key), ModRevisionEquals(deletedKey, deletionRevision)], [new TxnOp.Put(key, record, WantPrevious: false)], []),
                cancellationToken);
            // Retry a failed transaction only if a table of this name was deleted in the meantime. The new table's first revision must then
            // be recomputed, to stay above the deleted table's revisions.
            if (outcome.Result is not TxnResult { Succeeded: false } || GetModRevision(deletedKey) == deletionRevision)
                return outcome;
        }
    }

    /// <summary>
    /// Creates an empty table that will replicate a shard from a leader site running Go Regatta (jamf/regatta). Replaces any existing table
    /// with the same name. <see cref="ReplicatedResult.IsApplied"/> is false if the catalogue has changed since revision
    /// <paramref name="expectedRevision"/>.
    /// </summary>
    public ValueTask<ProposalOutcome> CreateForGoShardAsync(
        long expectedRevision, string name, long shard, CancellationToken cancellationToken)
    {
        long number = CatalogueKeys.IncarnationNumber(epoch: 0, expectedRevision + 1);
        byte[] record = CatalogueRecordCodec.Encode(
            new TableRecord(CatalogueRecordCodec.CurrentFormat, name, time.GetUtcNow(), number, GoShard: shard));
        TxnOp.Put put = new(CatalogueKeys.TableKey(name), record, WantPrevious: false);
        TxnCommand change = new([], Find(name) is { } old ? [put, PutTombstone(old, CatalogueKeys.ToGroupId(number))] : [put], []);
        return Group.ProposeAsync(new ReplicatedBatch(Incarnation, expectedRevision, [change]), cancellationToken);
    }

    /// <summary>
    /// Removes a table from the catalogue without deleting its data, like <see cref="CreateRemoveKeepingDataCommand"/>. If the catalogue
    /// has changed since revision <c>expectedRevision</c>, nothing is removed and the result's <c>IsApplied</c> is false.
    /// </summary>
    public ValueTask<ProposalOutcome> RemoveTableKeepingDataAsync(
        long expectedRevision, CatalogueTable table, CancellationToken cancellationToken) =>
        Group.ProposeAsync(
            new ReplicatedBatch(Incarnation, expectedRevision, [CreateRemoveKeepingDataCommand(table, revision: 0)]), cancellationToken);

    /// <summary>
    /// Returns the highest revision that a deleted table with this name is known to have reached. Returns null only if no such table can
    /// have existed.
    /// </summary>
    public long? FindDeletedTableRevision(string name)
    {
        if (FindRecord<DeletedRecord>(CatalogueKeys.DeletedTableKey(name)) is { } deleted)
            return deleted.Revision;
        // No deletion is recorded. But if writes were ever lost, as in a forced promotion, a table with this name might have been lost with
        // them. Its revision is unknown, so return 0.
        return RecoveryRevision > 0 ? 0 : null;
    }

    public bool WasDeleted(string name) => GetModRevision(CatalogueKeys.DeletedTableKey(name)) > 0;

    /// <summary>
    /// Whether a table with this name was deleted, but the client has seen a revision far above that table's last one. Such a jump means
    /// that the table has since been recreated, or that a disaster recovery has undone the deletion.
    /// </summary>
    public bool IsRecreatedSinceDeletion(string name, long seenRevision) =>
        WasDeleted(name) && HistoryBreak.GapImpliesBreak(FindDeletedTableRevision(name) ?? 0, seenRevision);

    /// <summary>The revision is derived from the current time, and is greater than <c>highestRevision</c>.</summary>
    public long NextBreakRevision(long highestRevision) =>
        HistoryBreak.ChooseRevision(highestRevision, time.GetUtcNow(), TotalRevisionBump);

    /// <summary>
    /// The sum of the <c>--bump-revision</c> values of all forced promotions so far. To choose the revision to jump to, a history break
    /// converts the current time to a revision and adds this offset.
    /// </summary>
    public long TotalRevisionBump => Recovery.ClockOffset;

    /// <summary>The extra amount by which the latest forced promotion advances revisions, as set with <c>--bump-revision</c>.</summary>
    public long LastRevisionBump => Recovery.Bump;

    /// <summary>The revision at which <see cref="Recovery"/> was written, or 0 if there has been no recovery.</summary>
    public long RecoveryRevision =>
        Group.Reader.Get(CatalogueKeys.RecoveryKey.Span, withValue: false) is { Found: true } read ? read.Header.ModRevision : 0;

    /// <summary>The record of the latest recovery, or an empty one.</summary>
    public RecoveryRecord Recovery => FindRecord<RecoveryRecord>(CatalogueKeys.RecoveryKey.Span)
        ?? new RecoveryRecord(CatalogueRecordCodec.CurrentFormat, ClockOffset: 0, Bump: 0);

    /// <inheritdoc cref="ServedTable.ForcedEpoch"/>
    public long FindForcedEpoch(ServedTable table)
    {
        // Until it has been fetched, a table has no history of its own.
        if (!table.IsInitialSyncDone)
            return FindForcedEpoch(Epoch.Number);
        SiteEpoch entered = table.Group.Reader.Epoch;
        // The table can enter an epoch before this node's catalogue lists it.
        if (entered.IsForced)
            return entered.GetRank();
        return FindForcedEpoch(Math.Max(entered.Number, CatalogueKeys.EpochOf(table.Incarnation.Number)));
    }

    /// <summary>The latest forced promotions, oldest first. Cheap enough for every read.</summary>
    public ImmutableArray<PromotionMark> PromotionMarks => GetPromotions().Marks;

    /// <summary>Returns the rank of the latest forced promotion up to an epoch number, or 0. Cheap enough for every read.</summary>
    public long FindForcedEpoch(long epochNumber)
    {
        CachedPromotions parsed = GetPromotions();
        for (int i = parsed.Promotions.Length - 1; i >= 0; i--)
        {
            if (parsed.Promotions[i].Epoch <= epochNumber)
                return parsed.Promotions[i].GetRank();
        }

        return 0;
    }

    /// <summary>
    /// Returns the revision that the latest recovery requires a table's history break to reach, or 0. Null if no recovery is newer than
    /// the table. Cheap enough for every write.
    /// </summary>
    public long? FindBreakFloor(Incarnation table)
    {
        CatalogueVersion version = Version;
        CachedBreakFloors? parsed = _breakFloorCache;
        if (parsed is null || parsed.Version != version)
            _breakFloorCache = parsed = new CachedBreakFloors(version, Recovery.Floors, RecoveryRevision);
        if (CatalogueKeys.CreateRevisionOf(table.Number) < parsed.RecoveryRevision)
            return parsed.Floors?.Tables.GetValueOrDefault(table.Number, parsed.Floors.Default) ?? 0;
        return null;
    }

    /// <summary><see cref="TxnResult.Succeeded"/> is false if the table has already been deleted or replaced.</summary>
    /// <param name="revision">The table's latest revision known to this node.</param>
    public ValueTask<ProposalOutcome> DeleteAsync(CatalogueTable table, long revision, CancellationToken cancellationToken) =>
        Group.ProposeAsync(CreateRemovalTxn(table, revision, [PutTombstone(table)]), cancellationToken);

    /// <summary>Removes a table from the catalogue but keeps its data: every site moves its copy to the quarantine directory.</summary>
    /// <remarks>
    /// A tombstone tells the nodes to delete a table's data, so none is written. If this table replaced older tables, their tombstones are
    /// removed, because one of those tables might be the last full copy of the data.
    /// </remarks>
    /// <param name="revision">The table's highest known revision.</param>
    public TxnCommand CreateRemoveKeepingDataCommand(CatalogueTable table, long revision) =>
        CreateRemovalTxn(table, revision, ListReplacedBy(table, Read()).Select(DeleteTombstone));

    /// <summary>Returns the table that this one has replaced, then the one before that, and so on. This is a local read.</summary>
    public IEnumerable<CatalogueTable> ListReplacedBy(CatalogueTable table, CatalogueState state)
    {
        long successor = table.GroupId;
        // One pass in descending order finds them all, because a table always has a higher group id than its predecessor.
        foreach (long groupId in state.DeletedGroupIds.Where(id => id < table.GroupId).OrderDescending())
        {
            if (FindTombstone(groupId) is not { } tombstone || tombstone.ReplacedBy != successor)
                continue;
            successor = groupId;
            yield return tombstone.Table;
        }
    }

    /// <summary>Writes a table's changed record. The transaction fails if the record has changed since the caller read it.</summary>
    public static TxnCommand CreateUpdateCommand(CatalogueTable table)
    {
        byte[] key = CatalogueKeys.TableKey(table.Name);
        return new TxnCommand([ModRevisionEquals(key, table.ModRevision)], [new TxnOp.Put(key, table.Encode(), WantPrevious: false)], []);
    }

    /// <summary>
    /// Gives a table's name back to its <see cref="CatalogueTable.FallbackGroupId"/>. The newer tables get no tombstones, so the sites that
    /// have them quarantine them. The transaction fails if the record has changed since the caller read it.
    /// </summary>
    /// <returns>Null if the catalogue no longer lists the old table as replaced by this one.</returns>
    public TxnCommand? CreateFallbackCommand(CatalogueTable table)
    {
        CatalogueState state = Read();
        CatalogueTable[] replaced = [.. ListReplacedBy(table, state).TakeWhile(old => old.GroupId >= table.FallbackGroupId)];
        if (replaced.LastOrDefault()?.GroupId != table.FallbackGroupId)
            return null;
        CatalogueTable oldestDiscarded = replaced.Length > 1 ? replaced[^2] : table;
        // These rings are copies of a discarded table. The release controller builds new ones.
        IEnumerable<TxnOp> ringRemovals =
            from ring in state.Tables
            where StagedTableNames.IsRing(ring.Name) && StagedTableNames.TableOf(ring.Name) == table.Name
            where ring.FirstRevision >= oldestDiscarded.FirstRevision
            from removal in CreateRemovalTxn(ring, revision: 0, tombstones: []).Success
            select removal;
        TxnCommand update = CreateUpdateCommand(replaced[^1] with { ModRevision = table.ModRevision });
        return update with { Success = [.. update.Success, .. replaced.Select(DeleteTombstone), .. ringRemovals] };
    }

    /// <summary>
    /// Starts a restore by creating a new table on all nodes, hidden from clients. The table's Raft group id is derived from the revision
    /// of this write. <see cref="TxnResult.Succeeded"/> is false if a table with this name is already being restored.
    /// </summary>
    public ValueTask<ProposalOutcome> BeginRestoreAsync(
        string name, long nodeId, long epoch, long firstRevision, TableImport? import, long freezeId, CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.RestoreKey(name);
        byte[] record = CatalogueRecordCodec.Encode(
            new RestoreRecord(CatalogueRecordCodec.CurrentFormat, name, nodeId, time.GetUtcNow(), epoch, firstRevision, import, freezeId));
        return Group.ProposeAsync(new TxnCommand([Absent(key)], [new TxnOp.Put(key, record, WantPrevious: false)], []), cancellationToken);
    }

    /// <summary>
    /// Completes a restore by publishing the table under its final name. <see cref="TxnResult.Succeeded"/> is false if the restore was
    /// aborted, if its freeze has ended, or if the name no longer belongs to <paramref name="replaced"/>.
    /// </summary>
    /// <param name="replaced">The existing table of that name, which will be deleted, or null if there is none.</param>
    /// <param name="heldLocks">The locks that the new table must not grant yet.</param>
    public ValueTask<ProposalOutcome> CompleteRestoreAsync(
        PendingRestore restore, TableLineage? lineage, CatalogueTable? replaced, LockReservation[] heldLocks,
        CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.TableKey(restore.Name);
        byte[] restoreKey = CatalogueKeys.RestoreKey(restore.Name);
        byte[] record = CatalogueRecordCodec.Encode(new TableRecord(
            CatalogueRecordCodec.CurrentFormat, restore.Name, time.GetUtcNow(), restore.IncarnationNumber, First: restore.FirstRevision,
            Import: restore.Import)
        { Lineage = TableLineage.Combine(lineage, replaced?.Lineage) });
        ImmutableArray<TxnOp> changes = [Delete(restoreKey), new TxnOp.Put(key, record, WantPrevious: false)];
        ImmutableArray<Compare> conditions =
            [ModRevisionEquals(restoreKey, restore.Revision), ModRevisionEquals(key, replaced?.ModRevision ?? 0)];
        if (restore.FreezeId != 0)
            conditions = conditions.Add(TableFreezes.Exists(restore.FreezeId));
        if (replaced is not null)
            changes = changes.Add(PutTombstone(replaced, restore.Table.GroupId));
        if (heldLocks.Length > 0)
            changes = changes.Add(LockReservations.CreateWrite(restore.Table.GroupId, heldLocks));
        return Group.ProposeAsync(new TxnCommand(conditions, changes, []), cancellationToken);
    }

    /// <summary><see cref="TxnResult.Succeeded"/> is false if the table's entry has changed since the caller read it.</summary>
    /// <param name="revision">The last imported revision.</param>
    public ValueTask<ProposalOutcome> FinishImportAsync(CatalogueTable table, long revision, CancellationToken cancellationToken) =>
        Group.ProposeAsync(CreateUpdateCommand(table with { Import = table.Import! with { Finished = revision } }), cancellationToken);

    /// <summary>Has no effect if the restore has already completed.</summary>
    public ValueTask<ProposalOutcome> AbortRestoreAsync(PendingRestore restore, CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.RestoreKey(restore.Name);
        return Group.ProposeAsync(
            new TxnCommand([ModRevisionEquals(key, restore.Revision)], [PutTombstone(restore.Table), Delete(key)], []),
            cancellationToken);
    }

    /// <summary>Runs a read barrier, and waits for a Raft leader if there is none.</summary>
    /// <exception cref="IOException">The catalogue cannot be read.</exception>
    public async Task CatchUpAsync(CancellationToken cancellationToken)
    {
        while (true)
        {
            BarrierOutcome outcome = await Group.ReadBarrierAsync(cancellationToken);
            if (outcome.Succeeded)
                return;
            cancellationToken.ThrowIfCancellationRequested();
            if (outcome.Failure != GroupFailure.NoLeader)
                throw new IOException($"the catalogue cannot be read: {outcome.Reason}");
        }
    }

    /// <summary>This is a local read, so run a read barrier first.</summary>
    public CatalogueTable? Find(string name)
    {
        PointReadResult read = Group.Reader.Get(CatalogueKeys.TableKey(name), withValue: true);
        return read.Found ? CatalogueTable.Decode(name, read.Header, read.Value.Span) : null;
    }

    public TombstoneRecord? FindTombstone(long groupId) => FindRecord<TombstoneRecord>(CatalogueKeys.TombstoneKey(groupId));

    /// <summary>This is a local read, so run a read barrier first.</summary>
    public CatalogueState Read() => Read(CatalogueState.Read);

    /// <summary>Calls <c>read</c> with a consistent view of the catalogue. Retries if a snapshot is installed during the read.</summary>
    /// <exception cref="TableClosedException">The node has stopped. Background loops never see this, because they stop first.</exception>
    public T Read<T>(Func<ITableView, T> read)
    {
        while (true)
        {
            using ITableView view = Group.Reader.OpenView();
            try
            {
                return read(view);
            }
            catch (TableClosedException) when (view.Closing.IsCancellationRequested)
            {
                // A snapshot replaced the catalogue and closed this view. Retry at once, because the new state is already installed.
            }
        }
    }

    /// <summary>Completes after new writes, and also when the catalogue's state is replaced.</summary>
    /// <returns>True if the catalogue only advanced. False if its revision went back or its epoch changed.</returns>
    public async Task<bool> WaitForChangeAsync(CatalogueVersion version, CancellationToken cancellationToken)
    {
        // Start the wait once, outside the loop. Cancelling and restarting it in each iteration would throw exceptions, which is slow.
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        Task advanced = Group.WaitForRevisionAsync(version.Revision + 1, cancellation.Token).AsTask();
        while (await Task.WhenAny(advanced, Task.Delay(time.Align(PollInterval), time, CancellationToken.None)) != advanced)
        {
            if (Group.Reader.Revision < version.Revision || Epoch != version.Epoch)
            {
                await cancellation.CancelAsync();
                return false;
            }
        }

        await advanced;
        return Epoch == version.Epoch;
    }

    /// <summary>Like <see cref="WaitForChangeAsync"/>, but keeps waiting if the catalogue's Raft group stops.</summary>
    /// <returns>False if the wait was cancelled.</returns>
    public async Task<bool> TryWaitForChangeAsync(CatalogueVersion version, CancellationToken cancellationToken)
    {
        while (Version == version && !cancellationToken.IsCancellationRequested)
        {
            await ((Task)WaitForChangeAsync(version, cancellationToken)).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (Version == version)
                await Task.Delay(PollInterval, time, cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }

        return Version != version;
    }

    /// <summary>Writes nothing if the stored record is up to date.</summary>
    public async Task RegisterNodeAsync(SiteNodeRecord node, CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.SiteNodeKey(node.Site, node.NodeId);
        byte[] record = CatalogueRecordCodec.Encode(node);
        if (Group.Reader.Get(key, withValue: true) is not { Found: true, Value.Span: var stored } || !stored.SequenceEqual(record))
            await Group.ProposeAsync(new PutCommand(key, record, WantPrevious: false), cancellationToken);
    }

    /// <summary>The nodes of all sites that have registered a replication address, from the local copy of the catalogue.</summary>
    public ImmutableArray<SiteNodeRecord> ReadNodesOfAllSites() => GetParsedSiteNodes().WithAddress;

    /// <summary>Includes nodes without an address. Returns the same array until the catalogue changes.</summary>
    public ImmutableArray<SiteNodeRecord> AllSiteNodes() => GetParsedSiteNodes().All;

    public string GetSiteName(Guid site) => AllSiteNodes().FirstOrDefault(node => node.Site == site)?.Name ?? site.ToString("N");

    public static ImmutableArray<SiteNodeRecord> AddressableSiteNodes(ITableView view) => AllSiteNodes(view).RemoveAll(LacksAddress);

    private static bool AddsTable(TableCommand command) =>
        command is TxnCommand { Success: [TxnOp.Put { Key: var key }] }
        && (key.Span.StartsWith(CatalogueKeys.TablePrefix.Span) || key.Span.StartsWith(CatalogueKeys.RestorePrefix.Span));

    private static bool LacksAddress(SiteNodeRecord node) => node.Address.Length == 0;

    private static ImmutableArray<SiteNodeRecord> AllSiteNodes(ITableView view) =>
        [.. view.ReadPrefix(CatalogueKeys.SiteNodePrefix, static cursor => CatalogueRecordCodec.TryDecodeSiteNode(cursor.Value))
            .OfType<SiteNodeRecord>().Where(static node => LacksAddress(node) || SiteAddress.TryParse(node.Address, out _))];

    private CachedSiteNodes GetParsedSiteNodes()
    {
        // Read the cache key before the node list, so that a concurrent change causes at worst an extra reload. The key includes the hash
        // of the catalogue's history, because installing a snapshot can change the content without changing the revision.
        long revision = Group.Reader.Revision;
        (long Revision, ChainHash) state = revision > 0 ? (revision, Group.Reader.ReadChainHash(revision).Chain) : default;
        if (_siteNodeCache is { } cached && cached.CataloguePosition == state)
            return cached;
        return _siteNodeCache = new CachedSiteNodes(state, Read(AllSiteNodes));
    }

    /// <summary>Also saves the table's last revision, so that a new table with the same name can start at a higher one.</summary>
    private static TxnCommand CreateRemovalTxn(CatalogueTable table, long revision, IEnumerable<TxnOp> tombstones)
    {
        byte[] key = CatalogueKeys.TableKey(table.Name);
        byte[] deletedRecord =
            CatalogueRecordCodec.Encode(new DeletedRecord(CatalogueRecordCodec.CurrentFormat, Math.Max(revision, table.FirstRevision)));
        ImmutableArray<TxnOp> changes =
            [.. tombstones, new TxnOp.Put(CatalogueKeys.DeletedTableKey(table.Name), deletedRecord, WantPrevious: false), Delete(key)];
        return new TxnCommand([ModRevisionEquals(key, table.ModRevision)], changes, []);
    }

    private T? FindRecord<T>(ReadOnlySpan<byte> key)
        where T : class, ICatalogueRecord =>
        Group.Reader.Get(key, withValue: true) is { Found: true } read ? CatalogueRecordCodec.Decode<T>(read.Value.Span) : null;

    private long GetModRevision(byte[] key) => Group.Reader.Get(key, withValue: false).Header.ModRevision;

    private static Compare Absent(byte[] key) => ModRevisionEquals(key, 0);

    /// <summary>Pass 0 to require that the key does not exist.</summary>
    public static Compare ModRevisionEquals(byte[] key, long modRevision) =>
        new(KeyRange.Single(key), CompareOperator.Equal, CompareTarget.ModRevision, default, modRevision);

    public static TxnOp.DeleteRange Delete(byte[] key) => new(KeyRange.Single(key), WantPrevious: false, WantCount: false);

    private static TxnOp DeleteTombstone(CatalogueTable table) => Delete(CatalogueKeys.TombstoneKey(table.GroupId));

    private TxnOp.Put PutTombstone(CatalogueTable table, long replacedBy = 0)
    {
        TombstoneRecord record =
            new(CatalogueRecordCodec.CurrentFormat, table.Name, table.GroupId, time.GetUtcNow(), replacedBy, table.FirstRevision);
        if (replacedBy > 0)
            record = record with { Created = table.CreatedAt, Import = table.Import, Lineage = table.Lineage };
        return new TxnOp.Put(CatalogueKeys.TombstoneKey(table.GroupId), CatalogueRecordCodec.Encode(record), WantPrevious: false);
    }

    private CachedPromotions GetPromotions()
    {
        CachedPromotions parsed = _promotionCache;
        SiteEpoch epoch = Epoch;
        if (parsed.CatalogueEpoch != epoch)
            _promotionCache = parsed = new CachedPromotions(epoch, Recovery.Promotions ?? []);
        return parsed;
    }

    private sealed record CachedPromotions(SiteEpoch CatalogueEpoch, ForcedPromotion[] Promotions)
    {
        public ImmutableArray<PromotionMark> Marks { get; } =
            [.. Promotions.Select(static promotion => new PromotionMark(promotion.GetRank(), promotion.ClockRevision))];
    }

    private sealed record CachedBreakFloors(CatalogueVersion Version, BreakFloors? Floors, long RecoveryRevision);

    private sealed record CachedSiteNodes((long Revision, ChainHash Chain) CataloguePosition, ImmutableArray<SiteNodeRecord> All)
    {
        public ImmutableArray<SiteNodeRecord> WithAddress { get; } = All.RemoveAll(LacksAddress);
    }
}

/// <summary>Identifies a version of the catalogue. A reader remembers it in order to detect or wait for the next change.</summary>
/// <remarks>When creating one, read the epoch before the revision, so that a change between the two reads is not missed.</remarks>
internal readonly record struct CatalogueVersion(SiteEpoch Epoch, long Revision);
