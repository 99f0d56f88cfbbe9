using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Platform;
using Regatta.Server.Options;
using Regatta.Tables;
using Regatta.Tables.Disks;

namespace Regatta.Server.Catalogue;

/// <summary>
/// Reads and changes the catalogue: the site's list of tables, stored in a system table that is replicated like any other.
/// </summary>
/// <remarks>
/// A table is created or deleted in a single transaction, so if several callers race, exactly one succeeds. The revision that creates a
/// table determines its Raft group id and its incarnation number, which distinguishes it from earlier tables of that name.
/// </remarks>
internal sealed class TableCatalogue(ITableGroup group, Guid history, TimeProvider time)
{
    private static readonly TimeSpan LookAgain = TimeSpan.FromSeconds(1);

    private volatile bool _mayFollowGo = GoHistory.Is(history);
    private volatile ParsedSiteNodes? _siteNodes;
    private volatile ParsedFloors? _floors;

    public ITableGroup Group { get; } = group;

    /// <summary>
    /// A random id shared by all sites that replicate the same data. It is generated when the first leader site is created.
    /// </summary>
    public Guid History => history;

    public Incarnation Incarnation => new(history, CatalogueKeys.CatalogueIncarnation);

    /// <summary>
    /// Whether the leader site runs Go Regatta (jamf/regatta), which numbers groups differently and has no epochs, staleness reports or
    /// divergence checks. Becomes false with the first promotion.
    /// </summary>
    /// <remarks>
    /// A follower site that is added after that promotion can wrongly report true until it has synced the catalogue. This is harmless,
    /// because it serves no clients until then.
    /// </remarks>
    public bool FollowsGoRegatta => _mayFollowGo && Epoch.Number == 0;

    /// <summary>The latest site epoch that this node knows of. Each promotion of a site starts a new epoch.</summary>
    public SiteEpoch Epoch => Group.Reader.Epoch;

    public CataloguePlace Place => new(Epoch, Group.Reader.Revision);

    /// <summary>
    /// Records that the leader site no longer runs Go Regatta (jamf/regatta). Call this when a reply from the leader site contains this
    /// catalogue's <c>History</c> id. Go Regatta never sends such an id.
    /// </summary>
    public void NoteRegattaLeaderSite() => _mayFollowGo = false;

    /// <summary>Describes the catalogue's Raft group.</summary>
    public static GroupSpec Spec(Guid history)
    {
        GroupSpec spec = new(CatalogueKeys.CatalogueGroup, "catalogue", new Incarnation(history, CatalogueKeys.CatalogueIncarnation));
        return spec with
        {
            FlushesAtOnce = true,
            // Keep old changelog entries. A failed site can return weeks later, and its changelog might be the only record that some access
            // rights were revoked.
            KeepsOldChanges = true,
            IgnoresFullDisk = true,
            WorstDiskLevel = static (command, _) => AddsTable(command) ? DiskLevel.Normal : DiskLevel.Full,
        };
    }

    /// <summary>
    /// Creates a table. <see cref="TxnResult.Succeeded"/> is false if the name is taken. Otherwise the revision of this write determines
    /// the table's incarnation number, which distinguishes it from earlier tables with the same name.
    /// </summary>
    /// <param name="epoch">The number of the current epoch.</param>
    public async ValueTask<ProposalOutcome> CreateAsync(string name, long epoch, CancellationToken cancellationToken)
    {
        (byte[] key, byte[] deleted) = (CatalogueKeys.Table(name), CatalogueKeys.Deleted(name));
        while (true)
        {
            long seen = Written(deleted);
            long first = FormerRevision(name) is { } former ? BreakAbove(former) : 0;
            byte[] record = CatalogueRecords.Encode(
                new TableRecord(CatalogueRecords.CurrentFormat, name, time.GetUtcNow(), Epoch: epoch, First: first));
            ProposalOutcome outcome = await Group.ProposeAsync(
                new TxnCommand([Absent(key), Same(deleted, seen)], [new TxnOp.Put(key, record, WantPrevious: false)], []),
                cancellationToken);
            // Retry a failed transaction only if a table of this name was deleted in the meantime. The new table's first revision must then
            // be recomputed, to stay above the deleted table's revisions.
            if (outcome.Result is not TxnResult { Succeeded: false } || Written(deleted) == seen)
                return outcome;
        }
    }

    /// <summary>
    /// Creates an empty table that will replicate a shard from a leader site running Go Regatta (jamf/regatta). Replaces any existing table
    /// with the same name. <see cref="ReplicatedResult.IsApplied"/> is false if the catalogue has changed since revision
    /// <paramref name="seen"/>.
    /// </summary>
    public ValueTask<ProposalOutcome> FollowShardAsync(long seen, string name, long shard, CancellationToken cancellationToken)
    {
        long number = CatalogueKeys.NumberOf(epoch: 0, seen + 1);
        byte[] record = CatalogueRecords.Encode(
            new TableRecord(CatalogueRecords.CurrentFormat, name, time.GetUtcNow(), number, GoShard: shard));
        TxnOp.Put put = new(CatalogueKeys.Table(name), record, WantPrevious: false);
        TxnCommand change = new([], Find(name) is { } old ? [put, Tombstone(old, CatalogueKeys.GroupOf(number))] : [put], []);
        return Group.ProposeAsync(new ReplicatedBatch(Incarnation, seen, [change]), cancellationToken);
    }

    /// <summary>
    /// Removes a table from the catalogue without deleting its data, like <see cref="CreateForgetCommand"/>. If the catalogue has changed
    /// since revision <c>seen</c>, nothing is removed and the result's <c>IsApplied</c> is false.
    /// </summary>
    public ValueTask<ProposalOutcome> ForgetShardAsync(long seen, CatalogueTable table, CancellationToken cancellationToken) =>
        Group.ProposeAsync(new ReplicatedBatch(Incarnation, seen, [CreateForgetCommand(table, revision: 0)]), cancellationToken);

    /// <summary>
    /// Returns the highest revision that a deleted table with this name is known to have reached. Returns null only if no such table can
    /// have existed.
    /// </summary>
    public long? FormerRevision(string name)
    {
        if (Group.Reader.Get(CatalogueKeys.Deleted(name), withValue: true) is { Found: true } deleted)
            return CatalogueRecords.DecodeDeleted(deleted.Value.Span).Revision;
        // No deletion is recorded. But if writes were ever lost, as in a forced promotion, a table with this name might have been lost with
        // them. Its revision is unknown, so return 0.
        return RecoveryRevision > 0 ? 0 : null;
    }

    /// <summary>Whether a table of that name was ever deleted.</summary>
    public bool HasDeleted(string name) => Written(CatalogueKeys.Deleted(name)) > 0;

    /// <summary>
    /// Whether a table with this name was deleted, but the client has seen a revision far above that table's last one. Such a jump means
    /// that the table has since been recreated, or that a disaster recovery has undone the deletion.
    /// </summary>
    public bool IsAfterDeletion(string name, long seen) => HasDeleted(name) && HistoryBreak.IsBetween(FormerRevision(name) ?? 0, seen);

    /// <summary>
    /// Chooses the revision that a history break jumps to. It is derived from the current time, and is greater than <c>known</c>.
    /// </summary>
    public long BreakAbove(long known) => HistoryBreak.Above(known, time.GetUtcNow(), ClockOffset);

    /// <summary>
    /// The sum of the <c>--bump-revision</c> values of all forced promotions so far. To choose the revision to jump to, a history break
    /// converts the current time to a revision and adds this offset.
    /// </summary>
    public long ClockOffset => Recovery.ClockOffset;

    /// <summary>The extra amount by which the latest forced promotion advances revisions, as set with <c>--bump-revision</c>.</summary>
    public long Bump => Recovery.Bump;

    /// <summary>The revision at which <see cref="Recovery"/> was written, or 0 if there has been no recovery.</summary>
    public long RecoveryRevision =>
        Group.Reader.Get(CatalogueKeys.Recovery.Span, withValue: false) is { Found: true } read ? read.Header.ModRevision : 0;

    /// <summary>The record of the latest recovery, or an empty one.</summary>
    public RecoveryRecord Recovery => Group.Reader.Get(CatalogueKeys.Recovery.Span, withValue: true) is { Found: true } read
        ? CatalogueRecords.DecodeRecovery(read.Value.Span)
        : new RecoveryRecord(CatalogueRecords.CurrentFormat, ClockOffset: 0, Bump: 0);

    /// <summary>
    /// Returns the revision that the latest recovery requires a table's history break to reach, or 0. Null if no recovery is newer than
    /// the table. Cheap enough for every write.
    /// </summary>
    public long? FindBreakFloor(Incarnation table)
    {
        CataloguePlace version = Place;
        ParsedFloors parsed = _floors is { } cached && cached.Version == version
            ? cached
            : _floors = new ParsedFloors(version, Recovery.Floors, RecoveryRevision);
        return CatalogueKeys.RevisionOf(table.Number) < parsed.RecoveryRevision
            ? parsed.Floors?.Tables.GetValueOrDefault(table.Number, parsed.Floors.Default) ?? 0
            : null;
    }

    /// <summary>
    /// Deletes a table and writes a tombstone, which tells every node to delete the table's data. <see cref="TxnResult.Succeeded"/> is
    /// false if the table has already been deleted or replaced.
    /// </summary>
    /// <param name="revision">The table's latest revision known to this node.</param>
    public ValueTask<ProposalOutcome> DeleteAsync(CatalogueTable table, long revision, CancellationToken cancellationToken) =>
        Group.ProposeAsync(Removal(table, revision, [Tombstone(table)]), cancellationToken);

    /// <summary>Removes a table from the catalogue but keeps its data: every site moves its copy to the quarantine directory.</summary>
    /// <remarks>
    /// A tombstone tells the nodes to delete a table's data, so none is written. If this table replaced older tables, their tombstones are
    /// removed, because one of those tables might be the last full copy of the data.
    /// </remarks>
    /// <param name="revision">The table's highest known revision.</param>
    public TxnCommand CreateForgetCommand(CatalogueTable table, long revision)
    {
        List<long> lineage = [table.GroupId];
        // Collect the table that this one replaced, then its predecessor, and so on. One pass in descending order finds them all, because a
        // table always has a higher group id than its predecessor.
        foreach (long groupId in Read().Dropped.OrderDescending())
        {
            if (FindTombstone(groupId)?.ReplacedBy == lineage[^1])
                lineage.Add(groupId);
        }

        return Removal(table, revision, lineage.Skip(1).Select(static id => Delete(CatalogueKeys.Tombstone(id))));
    }

    /// <summary>
    /// Starts a restore by creating a new table on all nodes, hidden from clients. The table's Raft group id is derived from the revision
    /// of this write. <see cref="TxnResult.Succeeded"/> is false if a table with this name is already being restored.
    /// </summary>
    public ValueTask<ProposalOutcome> BeginRestoreAsync(
        string name, long nodeId, long epoch, long first, TableImport? import, CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.Restore(name);
        byte[] record = CatalogueRecords.Encode(
            new RestoreRecord(CatalogueRecords.CurrentFormat, name, nodeId, time.GetUtcNow(), epoch, first, import));
        return Group.ProposeAsync(new TxnCommand([Absent(key)], [new TxnOp.Put(key, record, WantPrevious: false)], []), cancellationToken);
    }

    /// <summary>
    /// Completes a restore by publishing the table under its final name. <see cref="TxnResult.Succeeded"/> is false if the restore was
    /// aborted, or if the name no longer belongs to <paramref name="replaced"/>.
    /// </summary>
    /// <param name="replaced">The existing table of that name, which will be deleted, or null if there is none.</param>
    public ValueTask<ProposalOutcome> EndRestoreAsync(
        CatalogueRestore restore, CatalogueTable? replaced, CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.Table(restore.Name);
        byte[] from = CatalogueKeys.Restore(restore.Name);
        byte[] record = CatalogueRecords.Encode(new TableRecord(
            CatalogueRecords.CurrentFormat, restore.Name, time.GetUtcNow(), restore.Number, First: restore.First, Import: restore.Import));
        ImmutableArray<TxnOp> changes = [Delete(from), new TxnOp.Put(key, record, WantPrevious: false)];
        return Group.ProposeAsync(
            new TxnCommand(
                [Same(from, restore.Revision), replaced is null ? Absent(key) : Same(key, replaced.Written)],
                replaced is null ? changes : [.. changes, Tombstone(replaced, restore.Table.GroupId)],
                []),
            cancellationToken);
    }

    /// <summary>
    /// Marks a table's import as finished, so that clients can write to the table. <see cref="TxnResult.Succeeded"/> is false if the
    /// table's catalogue entry has changed since the caller read it.
    /// </summary>
    /// <param name="revision">The last imported revision.</param>
    public ValueTask<ProposalOutcome> FinishImportAsync(CatalogueTable table, long revision, CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.Table(table.Name);
        byte[] record = CatalogueRecords.Encode(new TableRecord(
            CatalogueRecords.CurrentFormat, table.Name, table.Created, table.Number, First: table.First,
            Import: table.Import! with { Finished = revision }));
        return Group.ProposeAsync(
            new TxnCommand([Same(key, table.Written)], [new TxnOp.Put(key, record, WantPrevious: false)], []), cancellationToken);
    }

    /// <summary>Aborts a restore and deletes the data restored so far. Has no effect if the restore has already completed.</summary>
    public ValueTask<ProposalOutcome> GiveUpRestoreAsync(CatalogueRestore restore, CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.Restore(restore.Name);
        return Group.ProposeAsync(
            new TxnCommand([Same(key, restore.Revision)], [Tombstone(restore.Table), Delete(key)], []),
            cancellationToken);
    }

    /// <summary>
    /// Returns the table with the given name, or null if there is none. This is a local read, so run a read barrier first.
    /// </summary>
    public CatalogueTable? Find(string name)
    {
        PointRead read = Group.Reader.Get(CatalogueKeys.Table(name), withValue: true);
        return read.Found ? CatalogueTable.Of(name, read.Header, read.Value.Span) : null;
    }

    /// <summary>Returns the tombstone of a deleted table's Raft group, or null if this node's catalogue has none.</summary>
    public TombstoneRecord? FindTombstone(long groupId)
    {
        PointRead read = Group.Reader.Get(CatalogueKeys.Tombstone(groupId), withValue: true);
        return read.Found ? CatalogueRecords.DecodeTombstone(read.Value.Span) : null;
    }

    /// <summary>Reads the list of all tables. This is a local read, so run a read barrier first.</summary>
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
            catch (TableClosedException) when (view.Ending.IsCancellationRequested)
            {
                // A snapshot replaced the catalogue and closed this view. Retry at once, because the new state is already installed.
            }
        }
    }

    /// <summary>
    /// Completes when the catalogue differs from the version <c>seen</c>, because of new writes or because its state was replaced.
    /// </summary>
    /// <returns>True if the catalogue only advanced. False if its revision went back or its epoch changed.</returns>
    public async Task<bool> WaitForChangeAsync(CataloguePlace seen, CancellationToken cancellationToken)
    {
        // Start the wait once, outside the loop. Cancelling and restarting it in each iteration would throw exceptions, which is slow.
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        Task advanced = Group.WaitForRevisionAsync(seen.Revision + 1, ending.Token).AsTask();
        while (await Task.WhenAny(advanced, Task.Delay(time.Align(LookAgain), time, CancellationToken.None)) != advanced)
        {
            if (Group.Reader.Revision < seen.Revision || Epoch != seen.Epoch)
            {
                await ending.CancelAsync();
                return false;
            }
        }

        await advanced;
        return Epoch == seen.Epoch;
    }

    /// <summary>Like <see cref="WaitForChangeAsync"/>, but keeps waiting if the catalogue's Raft group stops.</summary>
    /// <returns>False if the wait was cancelled.</returns>
    public async Task<bool> TryWaitForChangeAsync(CataloguePlace seen, CancellationToken cancellationToken)
    {
        while (Place == seen && !cancellationToken.IsCancellationRequested)
        {
            await ((Task)WaitForChangeAsync(seen, cancellationToken)).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            if (Place == seen)
                await Task.Delay(LookAgain, time, cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }

        return Place != seen;
    }

    /// <summary>Records the address at which other sites reach a node. Writes nothing if the stored record is up to date.</summary>
    public async Task RegisterAsync(SiteNodeRecord node, CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.SiteNode(node.Site, node.NodeId);
        byte[] record = CatalogueRecords.Encode(node);
        // Keep an equal record of 1.0.0-rc.1. Otherwise old and new nodes would overwrite each other's at every gossip call.
        if (Group.Reader.Get(key, withValue: true) is not { Found: true, Value.Span: var known }
            || !(known.SequenceEqual(record) || known.SequenceEqual(CatalogueRecords.Encode(node with { IsChecked = false }))))
            await Group.ProposeAsync(new PutCommand(key, record, WantPrevious: false), cancellationToken);
    }

    /// <summary>
    /// Returns the nodes of all sites, except nodes that have not registered a replication address. Reads the local copy of the catalogue.
    /// </summary>
    public ImmutableArray<SiteNodeRecord> SiteNodes() => Parsed().Addressed;

    /// <summary>
    /// Returns the registered nodes of all sites, even those without an address. Returns the same array until the catalogue changes.
    /// </summary>
    public ImmutableArray<SiteNodeRecord> AllSiteNodes() => Parsed().All;

    /// <summary>A site's name, or its id if the catalogue does not list it.</summary>
    public string NameOf(Guid site) => AllSiteNodes().FirstOrDefault(node => node.Site == site)?.Name ?? site.ToString("N");

    /// <summary>Reads the registered nodes that have a replication address from the given view of the catalogue.</summary>
    public static ImmutableArray<SiteNodeRecord> SiteNodes(ITableView view) => AllSiteNodes(view).RemoveAll(LacksAddress);

    private static bool AddsTable(TableCommand command) =>
        command is TxnCommand { Success: [TxnOp.Put { Key: var key }] }
        && (key.Span.StartsWith(CatalogueKeys.Tables.Span) || key.Span.StartsWith(CatalogueKeys.Restores.Span));

    private static bool LacksAddress(SiteNodeRecord node) => node.Address.Length == 0;

    private static ImmutableArray<SiteNodeRecord> AllSiteNodes(ITableView view)
    {
        using ITableCursor cursor = view.Scan(KeyRange.Interval(CatalogueKeys.Sites, CatalogueKeys.SitesEnd));
        ImmutableArray<SiteNodeRecord>.Builder nodes = ImmutableArray.CreateBuilder<SiteNodeRecord>();
        while (cursor.MoveNext())
        {
            if (CatalogueRecords.TryDecodeSiteNode(cursor.Value) is { } node
                && (LacksAddress(node) || SiteAddress.TryRead(node.Address, out _)))
                nodes.Add(node);
        }

        return nodes.DrainToImmutable();
    }

    private ParsedSiteNodes Parsed()
    {
        // Read the cache key before the node list, so that a concurrent change causes at worst an extra reload. The key includes the hash
        // of the catalogue's history, because installing a snapshot can change the content without changing the revision.
        (long Revision, ChainHash) state = Group.Reader.Revision is var revision && revision > 0
            ? (revision, Group.Reader.ReadChain(revision).Chain)
            : default;
        return _siteNodes is { } cached && cached.State == state ? cached : _siteNodes = new ParsedSiteNodes(state, Read(AllSiteNodes));
    }

    /// <summary>
    /// Builds the transaction that removes a table from the catalogue. It also saves the table's last revision, so that a new table with
    /// the same name can start at a higher one.
    /// </summary>
    private static TxnCommand Removal(CatalogueTable table, long revision, IEnumerable<TxnOp> tombstones)
    {
        byte[] key = CatalogueKeys.Table(table.Name);
        byte[] last = CatalogueRecords.Encode(new DeletedRecord(CatalogueRecords.CurrentFormat, Math.Max(revision, table.First)));
        ImmutableArray<TxnOp> changes =
            [.. tombstones, new TxnOp.Put(CatalogueKeys.Deleted(table.Name), last, WantPrevious: false), Delete(key)];
        return new TxnCommand([Same(key, table.Written)], changes, []);
    }

    /// <summary>Returns a key's mod revision, or 0 if the key does not exist.</summary>
    private long Written(byte[] key) => Group.Reader.Get(key, withValue: false).Header.ModRevision;

    private static Compare Absent(byte[] key) => Same(key, 0);

    /// <summary>
    /// Builds the condition that the key's mod revision equals <c>written</c>. Pass 0 to require that the key does not exist.
    /// </summary>
    public static Compare Same(byte[] key, long written) =>
        new(KeyRange.Single(key), CompareOperator.Equal, CompareTarget.ModRevision, default, written);

    public static TxnOp.DeleteRange Delete(byte[] key) => new(KeyRange.Single(key), WantPrevious: false, WantCount: false);

    private TxnOp.Put Tombstone(CatalogueTable table, long replacedBy = 0) => new(
        CatalogueKeys.Tombstone(table.GroupId),
        CatalogueRecords.Encode(
            new TombstoneRecord(CatalogueRecords.CurrentFormat, table.Name, table.GroupId, time.GetUtcNow(), replacedBy, table.First)),
        WantPrevious: false);

    /// <summary>The cached floors of the latest recovery, and the catalogue version that they were read from.</summary>
    private sealed record ParsedFloors(CataloguePlace Version, BreakFloors? Floors, long RecoveryRevision);

    /// <summary>The cached list of all sites' nodes, and the catalogue version that it was read from.</summary>
    private sealed record ParsedSiteNodes((long Revision, ChainHash Chain) State, ImmutableArray<SiteNodeRecord> All)
    {
        public ImmutableArray<SiteNodeRecord> Addressed { get; } = All.RemoveAll(LacksAddress);
    }
}

/// <summary>Identifies a version of the catalogue. A reader remembers it in order to detect or wait for the next change.</summary>
/// <remarks>When creating one, read the epoch before the revision, so that a change between the two reads is not missed.</remarks>
/// <param name="Epoch">The catalogue's epoch.</param>
internal readonly record struct CataloguePlace(SiteEpoch Epoch, long Revision);
