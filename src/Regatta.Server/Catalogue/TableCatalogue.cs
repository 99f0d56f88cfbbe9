using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Platform;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Catalogue;

/// <summary>
/// Reads and changes the catalogue: the site's list of tables, stored in a system table that is replicated like any other. Creating and
/// deleting are one transaction each, so of several concurrent callers exactly one succeeds. The revision of the creating transaction
/// determines the table's Raft group and its incarnation (the id that tells it from earlier tables of that name).
/// </summary>
internal sealed class TableCatalogue(ITableGroup group, Guid history, TimeProvider time)
{
    private static readonly TimeSpan LookAgain = TimeSpan.FromSeconds(1);

    private volatile bool _mayFollowGo = GoHistory.Is(history);
    private volatile ParsedSiteNodes? _siteNodes;

    public ITableGroup Group { get; } = group;

    /// <summary>The id of the history that this site has founded or follows.</summary>
    public Guid History => history;

    public Incarnation Incarnation => new(history, CatalogueKeys.CatalogueIncarnation);

    /// <summary>
    /// The leader site runs Go Regatta: it has other group numbers, no epochs and no staleness, and compares no histories. This
    /// ends with the first epoch. A new follower of the promoted site has the same history id and no epoch yet; it serves no client
    /// until its catalogue has arrived.
    /// </summary>
    public bool FollowsGoRegatta => _mayFollowGo && Epoch.Number == 0;

    /// <summary>The site epoch as this node knows it.</summary>
    public SiteEpoch Epoch => Group.Reader.Epoch;

    public CataloguePlace Place => new(Epoch, Group.Reader.Revision);

    /// <summary>The leader site has answered with this history id, so it is the site that has taken over from Go Regatta.</summary>
    public void NoteRegattaLeaderSite() => _mayFollowGo = false;

    /// <summary>Describes the catalogue's Raft group.</summary>
    public static GroupSpec Spec(Guid history)
    {
        GroupSpec spec = new(CatalogueKeys.CatalogueGroup, "catalogue", new Incarnation(history, CatalogueKeys.CatalogueIncarnation));
        return spec with
        {
            FlushesAtOnce = true,
            // A lost site may return after weeks, with revocations that only its changelog has.
            KeepsOldChanges = true,
            UsesReserve = command => IsDeletion(command) || spec.UsesReserve(command),
        };
    }

    /// <summary>
    /// Creates a table. <see cref="TxnResult.Succeeded"/> is false if the name is taken; else the new table's number
    /// follows from the result's revision.
    /// </summary>
    /// <param name="epoch">Number of the present site epoch.</param>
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
            // Otherwise a table of that name was deleted meanwhile.
            if (outcome.Result is not TxnResult { Succeeded: false } || Written(deleted) == seen)
                return outcome;
        }
    }

    /// <summary>
    /// At a follower site of Go Regatta: gives a name to a new, empty table for a shard of that site. It replaces an existing table as a
    /// restore does. <see cref="ReplicatedResult.IsApplied"/> is false if the catalogue has changed since <paramref name="seen"/>.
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

    /// <summary>As <see cref="ForgetAsync"/>, with the condition and the result of <see cref="FollowShardAsync"/>.</summary>
    public ValueTask<ProposalOutcome> ForgetShardAsync(long seen, CatalogueTable table, CancellationToken cancellationToken) =>
        Group.ProposeAsync(new ReplicatedBatch(Incarnation, seen, [Forgetting(table, revision: 0)]), cancellationToken);

    /// <summary>The highest known revision of earlier tables of that name; null: there were certainly none.</summary>
    public long? FormerRevision(string name)
    {
        if (Group.Reader.Get(CatalogueKeys.Deleted(name), withValue: true) is { Found: true } deleted)
            return CatalogueRecords.DecodeDeleted(deleted.Value.Span).Revision;
        // After a recovery, the lost leader site may have had a table of that name.
        return Recovery is not null ? 0 : null;
    }

    /// <summary>Whether a table of that name was ever deleted.</summary>
    public bool HasDeleted(string name) => Written(CatalogueKeys.Deleted(name)) > 0;

    /// <summary>Whether a client has seen the table after its last deletion here: it was created again, or a recovery undid that.</summary>
    public bool IsAfterDeletion(string name, long seen) => HasDeleted(name) && HistoryBreak.IsBetween(FormerRevision(name) ?? 0, seen);

    /// <summary>The revision for a history break that is made now.</summary>
    public long BreakAbove(long known) => HistoryBreak.Above(known, time.GetUtcNow(), ClockOffset);

    /// <summary>What operators have added to all history breaks.</summary>
    public long ClockOffset => Recovery?.ClockOffset ?? 0;

    /// <summary>What the operator has added to the history breaks of the latest forced promotion.</summary>
    public long Bump => Recovery?.Bump ?? 0;

    /// <summary>The revision of the last <see cref="NoteRecovery"/>; 0: there was none.</summary>
    public long RecoveryRevision =>
        Group.Reader.Get(CatalogueKeys.Recovery.Span, withValue: false) is { Found: true } read ? read.Header.ModRevision : 0;

    /// <summary>The write that notes that the leader site has lost writes. From then on new tables begin with a history break.</summary>
    /// <param name="bump">Raises all later history breaks.</param>
    public PutCommand NoteRecovery(long bump) => new(
        CatalogueKeys.Recovery,
        CatalogueRecords.Encode(new RecoveryRecord(CatalogueRecords.CurrentFormat, ClockOffset + bump, bump)),
        WantPrevious: false);

    /// <summary>
    /// Begins a site epoch. A forced one notes in the same step that a leader site was lost. <see cref="ReplicatedResult.IsApplied"/> is
    /// false if a later epoch has begun.
    /// </summary>
    /// <param name="bump">Raises the history breaks of a forced epoch, and all later ones.</param>
    /// <param name="more">Further writes of a forced epoch's step.</param>
    public async ValueTask<ProposalOutcome> BeginEpochAsync(
        SiteEpoch epoch, long bump, PutCommand[] more, CancellationToken cancellationToken)
    {
        EpochCommand begin = new(epoch, Incarnation) { Origin = new CommandOrigin(Author: "", time.GetUtcNow().ToUnixTimeMilliseconds()) };
        while (true)
        {
            long revision = Group.Reader.Revision;
            if (!epoch.IsForced || epoch <= Epoch)
                return await Group.ProposeAsync(begin, cancellationToken);
            ProposalOutcome outcome = await Group.ProposeAsync(
                new ReplicatedBatch(Incarnation, revision, [begin, NoteRecovery(bump), .. more]), cancellationToken);
            // Otherwise changes of the former leader site have come first.
            if (outcome.Result is not ReplicatedResult { IsApplied: false })
                return outcome;
        }
    }

    /// <summary>
    /// Deletes a table and writes a tombstone for its group. <see cref="TxnResult.Succeeded"/> is false if the name does not belong to that
    /// table any more.
    /// </summary>
    /// <param name="revision">The table's revision, as far as this node knows it.</param>
    public ValueTask<ProposalOutcome> DeleteAsync(CatalogueTable table, long revision, CancellationToken cancellationToken) =>
        Group.ProposeAsync(Removal(table, revision, [Tombstone(table)]), cancellationToken);

    /// <summary>
    /// Removes a table without a tombstone, and the tombstones of the tables that it has replaced. So every site quarantines its copies
    /// instead of deleting them: a replaced table may be the last complete state.
    /// </summary>
    /// <param name="revision">The table's highest known revision.</param>
    public ValueTask<ProposalOutcome> ForgetAsync(CatalogueTable table, long revision, CancellationToken cancellationToken) =>
        Group.ProposeAsync(Forgetting(table, revision), cancellationToken);

    /// <summary>
    /// Begins to restore a table: creates its group on all nodes, which nobody can use. <see cref="TxnResult.Succeeded"/> is false if a
    /// table of that name is being restored already; else the new table's number follows from the result's revision.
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
    /// Gives a restored table its name. <see cref="TxnResult.Succeeded"/> is false if the restore was given up, or if the name does not
    /// belong to <paramref name="replaced"/>.
    /// </summary>
    /// <param name="replaced">The table that has the name now, which is deleted; null: none.</param>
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

    /// <summary>Lets clients write to an imported table. <see cref="TxnResult.Succeeded"/> is false if its record has changed.</summary>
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

    /// <summary>Deletes what was restored so far. No effect if the table has its name already.</summary>
    public ValueTask<ProposalOutcome> GiveUpRestoreAsync(CatalogueRestore restore, CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.Restore(restore.Name);
        return Group.ProposeAsync(
            new TxnCommand([Same(key, restore.Revision)], [Tombstone(restore.Table), Delete(key)], []),
            cancellationToken);
    }

    /// <summary>
    /// Whether a command deletes a table or the record of a restore. It is accepted even if the disk is nearly full: it writes a small
    /// tombstone and frees the files of a table.
    /// </summary>
    public static bool IsDeletion(TableCommand command) =>
        command is TxnCommand transaction && transaction.Success.Any(static operation => operation is TxnOp.DeleteRange);

    /// <summary>The table with that name; null if there is none. Reads this node's state: call a read barrier before.</summary>
    public CatalogueTable? Find(string name)
    {
        PointRead read = Group.Reader.Get(CatalogueKeys.Table(name), withValue: true);
        return read.Found ? CatalogueTable.Of(name, read.Header, read.Value.Span) : null;
    }

    /// <summary>The record of a deleted group; null: there is none. Reads this node's state.</summary>
    public TombstoneRecord? FindTombstone(long groupId)
    {
        PointRead read = Group.Reader.Get(CatalogueKeys.Tombstone(groupId), withValue: true);
        return read.Found ? CatalogueRecords.DecodeTombstone(read.Value.Span) : null;
    }

    /// <summary>All tables. Reads this node's state: call a read barrier before.</summary>
    public CatalogueState Read() => Read(CatalogueState.Read);

    /// <summary>Reads any part of the catalogue from one view. Starts again if a snapshot replaces the state meanwhile.</summary>
    /// <exception cref="TableClosedException">The node has stopped. Its background loops end before that.</exception>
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
                // The new state is in place before the views of the former one end.
            }
        }
    }

    /// <summary>
    /// Completes when the catalogue has another content than at this place: because of new changes, or because its state was replaced.
    /// </summary>
    /// <returns>Whether there were only new changes.</returns>
    public async Task<bool> WaitForChangeAsync(CataloguePlace seen, CancellationToken cancellationToken)
    {
        // Reuse one wait for all iterations: cancelling it throws exceptions, which are slow.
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

    /// <summary>As <see cref="WaitForChangeAsync"/>, but a group that has stopped does not end the wait.</summary>
    /// <returns>False: the wait was cancelled.</returns>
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

    /// <summary>Where other sites find a node. No effect if that is known.</summary>
    public async Task RegisterAsync(SiteNodeRecord node, CancellationToken cancellationToken)
    {
        byte[] key = CatalogueKeys.SiteNode(node.Site, node.NodeId);
        byte[] record = CatalogueRecords.Encode(node);
        if (Group.Reader.Get(key, withValue: true) is not { Found: true } known || !known.Value.Span.SequenceEqual(record))
            await Group.ProposeAsync(new PutCommand(key, record, WantPrevious: false), cancellationToken);
    }

    /// <summary>The nodes that serve other sites, as far as this node knows them.</summary>
    public ImmutableArray<SiteNodeRecord> SiteNodes() => Parsed().Addressed;

    /// <summary>The same, and the nodes without an address. The array stays the same while the catalogue does.</summary>
    public ImmutableArray<SiteNodeRecord> AllSiteNodes() => Parsed().All;

    /// <summary>A site's name, or its id if the catalogue does not list it.</summary>
    public string NameOf(Guid site) => AllSiteNodes().FirstOrDefault(node => node.Site == site)?.Name ?? site.ToString("N");

    /// <summary>The nodes that serve other sites, in a view of the catalogue.</summary>
    public static ImmutableArray<SiteNodeRecord> SiteNodes(ITableView view) => AllSiteNodes(view).RemoveAll(LacksAddress);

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
        // Read the cache key before the list: a list that is newer than its key only causes one extra read. The key includes the chain
        // hash, because a snapshot can change the content without changing the revision.
        (long Revision, ChainHash) state = Group.Reader.Revision is var revision && revision > 0
            ? (revision, Group.Reader.ReadChain(revision).Chain)
            : default;
        return _siteNodes is { } cached && cached.State == state ? cached : _siteNodes = new ParsedSiteNodes(state, Read(AllSiteNodes));
    }

    private RecoveryRecord? Recovery => Group.Reader.Get(CatalogueKeys.Recovery.Span, withValue: true) is { Found: true } read
        ? CatalogueRecords.DecodeRecovery(read.Value.Span)
        : null;

    private TxnCommand Forgetting(CatalogueTable table, long revision)
    {
        List<long> line = [table.GroupId];
        // Each replacement has a higher group id than the table before it.
        foreach (long groupId in Read().Dropped.OrderDescending())
        {
            if (FindTombstone(groupId)?.ReplacedBy == line[^1])
                line.Add(groupId);
        }

        return Removal(table, revision, line.Skip(1).Select(static id => Delete(CatalogueKeys.Tombstone(id))));
    }

    /// <summary>Takes a table's name away, and keeps its last revision for the next table of that name.</summary>
    private static TxnCommand Removal(CatalogueTable table, long revision, IEnumerable<TxnOp> tombstones)
    {
        byte[] key = CatalogueKeys.Table(table.Name);
        byte[] last = CatalogueRecords.Encode(new DeletedRecord(CatalogueRecords.CurrentFormat, Math.Max(revision, table.First)));
        ImmutableArray<TxnOp> changes =
            [.. tombstones, new TxnOp.Put(CatalogueKeys.Deleted(table.Name), last, WantPrevious: false), Delete(key)];
        return new TxnCommand([Same(key, table.Written)], changes, []);
    }

    /// <summary>The revision at which a key was last written; 0: it does not exist.</summary>
    private long Written(byte[] key) => Group.Reader.Get(key, withValue: false).Header.ModRevision;

    private static Compare Absent(byte[] key) => Same(key, 0);

    /// <summary>The key was last written at this revision; 0: it does not exist.</summary>
    public static Compare Same(byte[] key, long written) =>
        new(KeyRange.Single(key), CompareOperator.Equal, CompareTarget.ModRevision, default, written);

    public static TxnOp.DeleteRange Delete(byte[] key) => new(KeyRange.Single(key), WantPrevious: false, WantCount: false);

    private TxnOp.Put Tombstone(CatalogueTable table, long replacedBy = 0) => new(
        CatalogueKeys.Tombstone(table.GroupId),
        CatalogueRecords.Encode(
            new TombstoneRecord(CatalogueRecords.CurrentFormat, table.Name, table.GroupId, time.GetUtcNow(), replacedBy, table.First)),
        WantPrevious: false);

    /// <summary>The nodes of all sites in one state of the catalogue.</summary>
    private sealed record ParsedSiteNodes((long Revision, ChainHash Chain) State, ImmutableArray<SiteNodeRecord> All)
    {
        public ImmutableArray<SiteNodeRecord> Addressed { get; } = All.RemoveAll(LacksAddress);
    }
}

/// <summary>
/// The version of the catalogue (the site's list of tables) that a reader has seen, so that it can wait for the next change.
/// </summary>
/// <remarks>Read <c>Epoch</c> before <c>Revision</c>, so that a change between the two reads is not missed.</remarks>
/// <param name="Epoch">The catalogue's epoch: the numbered period of one leader site.</param>
internal readonly record struct CataloguePlace(SiteEpoch Epoch, long Revision);
