using System.Collections.Immutable;
using Regatta.Core;
using Regatta.Server.Catalogue;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;
using SiteEpoch = Regatta.Core.SiteEpoch;

namespace Regatta.Server.Operations.Recovery;

/// <summary>
/// The data directory of a stopped node, for <c>regatta site recover</c> and for offline backups. Opening the directory locks it and
/// replays the Raft logs in a temporary clone; only <see cref="RecoverAsSingleNodeSiteAsync"/> changes the original data. Not thread-safe.
/// </summary>
/// <remarks>See docs/design/failover.md#without-a-majority.</remarks>
public sealed class StoppedNodeDirectory : IDisposable
{
    private readonly NodeDirectory _directory;
    private readonly TimeProvider _time;

    /// <summary>The ids of the Raft groups whose data is missing from the disk or cannot be opened.</summary>
    private readonly HashSet<long> _lostGroupIds = [];
    private NodeDirectory? _temporaryClone;
    private OfflineGroups? _clonedGroups;
    private CatalogueState _catalogue = null!;
    private InitialSyncStore _initialSyncStore = null!;
    private SiteEpoch _epoch;

    private StoppedNodeDirectory(NodeDirectory directory, TimeProvider time) => (_directory, _time) = (directory, time);

    public DataDirectorySummary Contents { get; private set; } = null!;

    private NodeIdentity Identity => _directory.Identity;

    private GroupSpec CatalogueSpec => TableCatalogue.CreateGroupSpec(Identity.HistoryId);

    private OfflineGroups ClonedGroups =>
        _clonedGroups ?? throw new InvalidOperationException("The tables cannot be read after a recovery.");

    /// <exception cref="StorageException">
    /// The path is not a data directory, the node is still running, or the catalogue is damaged.
    /// </exception>
    /// <exception cref="InvalidDataException">The Raft log is damaged.</exception>
    /// <exception cref="IOException">The directory cannot be read or written.</exception>
    public static async Task<StoppedNodeDirectory> OpenAsync(string path, TimeProvider time, CancellationToken cancellationToken)
    {
        StoppedNodeDirectory node = new(NodeDirectory.OpenStopped(path), time);
        try
        {
            await node.InspectAsync(cancellationToken);
            return node;
        }
        catch
        {
            node.Dispose();
            throw;
        }
    }

    /// <summary>
    /// Turns the directory into a single-node site with a new site id. If the old site was the leader site, the node force-promotes the new
    /// site at startup. An interrupted recovery must be repeated before a node can start from the directory.
    /// </summary>
    /// <exception cref="StorageException">A table cannot be read or written.</exception>
    /// <exception cref="InvalidDataException">An entry of the log cannot be applied.</exception>
    /// <exception cref="IOException">The directory cannot be written.</exception>
    public async Task RecoverAsSingleNodeSiteAsync(CancellationToken cancellationToken)
    {
        DeleteClone();
        _directory.BeginSiteRecover();
        using (OfflineGroups groups = new(_directory, _time))
        {
            await groups.ApplyAndDropLogAsync(CatalogueSpec);
            foreach (GroupSpec group in GetGroupSpecs())
            {
                cancellationToken.ThrowIfCancellationRequested();
                if (!_lostGroupIds.Contains(group.GroupId))
                    await groups.ApplyAndDropLogAsync(group);
                else if (!_catalogue.DeletedGroupIds.Contains(group.GroupId))
                    await groups.QuarantineAsync(group.GroupId);
            }
        }

        _directory.CompleteSiteRecover(predecessorEpoch: Contents.WasLeaderSite ? _epoch : Identity.PredecessorEpoch, _time.GetUtcNow());
    }

    /// <param name="read">Gets the catalogue's state, its epoch number, and a view that is valid during the call.</param>
    /// <exception cref="StorageRefusedException">The node had not finished fetching the catalogue.</exception>
    internal T ReadCatalogue<T>(Func<CatalogueState, long, ITableView, T> read)
    {
        OfflineGroups groups = ClonedGroups;
        if (_catalogue.Revision < _initialSyncStore.Get(CatalogueKeys.CatalogueGroupId).TargetRevision)
            throw new StorageRefusedException($"the list of tables had not been replicated to the node of {_directory.Root}: "
                + "use another node");
        if (!_catalogue.Tables.IsEmpty && _initialSyncStore.HasLostTargets(_epoch))
            throw new StorageRefusedException(
                $"{_directory.InitialSyncTargetsPath} is lost, so the tables may be incomplete: start the node once, or use another node");
        return groups.Read(CatalogueSpec, store =>
        {
            using ITableView view = store.OpenView();
            return read(_catalogue, _epoch.Number, view);
        });
    }

    /// <summary>Copies a table's files to a directory, which exists until this object is disposed or a recovery begins.</summary>
    internal (string Directory, SnapshotManifest Manifest) CheckpointTable(string name, CancellationToken cancellationToken) =>
        ClonedGroups.Checkpoint(SpecOf(_catalogue.Tables.First(table => table.Name == name).GroupId, name), cancellationToken);

    public void Dispose()
    {
        try
        {
            DeleteClone();
        }
        finally
        {
            _directory.Dispose();
        }
    }

    private async Task InspectAsync(CancellationToken cancellationToken)
    {
        _initialSyncStore = new InitialSyncStore(_directory);
        _temporaryClone = _directory.CloneToScratch();
        _clonedGroups = new OfflineGroups(_temporaryClone, _time);
        _epoch = (await _clonedGroups.ApplyAndDropLogAsync(CatalogueSpec))?.Epoch ?? throw new StorageRefusedException(
            $"{_directory.Root} has no tables: its node had not joined its site yet, or has lost its Raft log or catalogue. "
                + "Use the data directory of another node.");
        (_catalogue, ImmutableArray<SiteNodeRecord> sites) = _clonedGroups.Read(CatalogueSpec, static store =>
        {
            using ITableView view = store.OpenView();
            return (CatalogueState.Read(view), TableCatalogue.AddressableSiteNodes(view));
        });
        Dictionary<long, OfflineTableSummary> tablesByGroup = [];
        foreach (GroupSpec group in GetGroupSpecs())
        {
            cancellationToken.ThrowIfCancellationRequested();
            tablesByGroup[group.GroupId] = await InspectAsync(_clonedGroups, group);
        }

        Contents = new DataDirectorySummary(
            Identity.NodeId,
            WasLeaderSite: Identity.PredecessorEpoch == _epoch
                || (_epoch.Number == 0 ? Identity.LeadsFirstEpoch : _epoch.Site == Identity.SiteId),
            [.. _catalogue.Tables.Select(table => MarkIfIncomplete(table, tablesByGroup[table.GroupId]))],
            [.. sites.Where(node => node.Site != Identity.SiteId).Select(static node => node.Address)]);
    }

    private async Task<OfflineTableSummary> InspectAsync(OfflineGroups groups, GroupSpec group)
    {
        string problem = "this node has never received it";
        try
        {
            if (await groups.ApplyAndDropLogAsync(group) is { } state)
            {
                bool isErased = groups.Read(group, static store => ((ITableReader)store).IsErased);
                string? erasure = isErased ? "it was erased, because the site is no longer allowed to store it" : null;
                return new OfflineTableSummary(group.Name, state.Revision, erasure)
                {
                    HasDiverged = groups.HasDiverged(group.GroupId),
                    Epoch = groups.Read(group, static store => store.Epoch.Number),
                };
            }
        }
        catch (Exception e) when (e is StorageException or InvalidDataException)
        {
            problem = e.Message.Replace(_temporaryClone!.Root, _directory.Root, StringComparison.Ordinal);
        }

        _lostGroupIds.Add(group.GroupId);
        return new OfflineTableSummary(group.Name, 0, problem);
    }

    /// <summary>Marks a table that was only partly fetched or restored, so that it is not mistaken for a complete one.</summary>
    private OfflineTableSummary MarkIfIncomplete(CatalogueTable table, OfflineTableSummary onDisk)
    {
        if (onDisk.Problem is null && (_initialSyncStore.IsGroupReused(table)
            || onDisk.Revision < Math.Max(table.FirstRevision, _initialSyncStore.Get(table.GroupId).TargetRevision)))
            return onDisk with { Problem = "it had not been fully replicated to this node, or the site is not allowed to store it" };
        return onDisk;
    }

    /// <summary>
    /// Returns the Raft groups of all tables that the node might open. This includes deleted tables: when a table is replaced, a node can
    /// keep serving the old one until it has fetched the new one.
    /// </summary>
    private IEnumerable<GroupSpec> GetGroupSpecs() => _catalogue.TablesIncludingRestores.Select(table => SpecOf(table.GroupId, table.Name))
        .Concat(_catalogue.DeletedGroupIds.Select(groupId => SpecOf(groupId, "deleted")));

    private GroupSpec SpecOf(long groupId, string name) =>
        new(groupId, name, new Incarnation(Identity.HistoryId, CatalogueKeys.ToIncarnationNumber(groupId)));

    private void DeleteClone()
    {
        _clonedGroups?.Dispose();
        _temporaryClone?.Dispose();
        if (_temporaryClone is not null)
            Directory.Delete(_temporaryClone.Root, recursive: true);
        (_clonedGroups, _temporaryClone) = (null, null);
    }
}
