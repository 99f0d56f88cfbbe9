using System.Text;
using Regatta.Backups;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Features.Backups;

internal sealed class LiveBackupSource(
    ServerOptions options, ServedTables served, TableCatalogue catalogue, IGroupHost groups, ReadFreshnessGate freshness,
    Authorizer access) : IBackupSource
{
    public string? NodeName => options.EffectiveNodeName;

    public string[] GetDamagedTables() => [.. served.Snapshot.FaultsAndDamage().Keys];

    public bool IsDamaged(string table) => GetDamagedTables().Contains(table);

    /// <summary>Whether every table's staleness is below the bound. Also true if this site cannot measure staleness at all.</summary>
    public bool IsFresherThan(TimeSpan maxStaleness) =>
        !freshness.IsStalenessMeasurable || served.Snapshot.Tables.All(table => freshness.StalenessAtBarrier(table) < maxStaleness);

    public async Task<CatalogueCopy> CopyCatalogueAsync(CancellationToken cancellationToken)
    {
        BarrierOutcome barrier = await catalogue.Group.ReadBarrierAsync(cancellationToken);
        if (!barrier.Succeeded)
            throw new SourceUnavailableException($"the list of tables cannot be read: {barrier.Reason}");
        return ReadCatalogue();
    }

    /// <summary>
    /// Reads the catalogue for a backup. Call this after a read barrier. The result also lists tables that this node cannot read; if there
    /// are any, only another node can make a complete backup.
    /// </summary>
    public CatalogueCopy ReadCatalogue()
    {
        served.ThrowIfNoCatalogue();
        // Read the site epoch before the content, so that the backup is never labeled with an epoch that is newer than its data.
        long epoch = catalogue.Group.Reader.Epoch.Number;
        CatalogueState state = catalogue.Read();
        using ITableView view = catalogue.Group.Reader.OpenView();
        return ToCatalogueCopy(state, epoch, view);
    }

    /// <param name="view">The catalogue at the revision of <paramref name="state"/>, or a later one.</param>
    public static CatalogueCopy ToCatalogueCopy(CatalogueState state, long epoch, ITableView view) => new()
    {
        Epoch = (ulong)epoch,
        Revision = (ulong)state.Revision,
        // Skip each ring's copy of a staged table. After a restore, these copies are rebuilt from the staged table.
        Tables = { state.Tables.Select(static table => table.Name).Where(static name => !StagedTableNames.IsRing(name)) },
        Access = AccessRecords.ToBackup(AccessRecords.Read(view)),
        Quotas = QuotaRecords.Read(view) is { IsEmpty: false } quotas ? quotas.ToMessage() : null,
    };

    /// <summary>Call this after a read barrier.</summary>
    public async Task<(ISnapshotFileSet Copy, TableFiles Files)> OpenCopyAsync(ServedTable table, CancellationToken cancellationToken)
    {
        // Read the staleness before the revision, so that the copy is at least as fresh as reported.
        TimeSpan? staleness = freshness.StalenessAtBarrier(table);
        long epoch = table.Group.Reader.Epoch.Number;
        long revision = table.Group.Reader.Revision;
        if (table.Group.Reader.IsErased)
            throw new IOException($"table '{table.Name}' was erased here, because this site is no longer allowed to store it");
        long purgedThrough = groups.Purges.GetPurgedRevision(table.Group.GroupId) ?? 0;
        ISnapshotFileSet copy = await groups.CheckpointTableAsync(table.Group.GroupId, revision, cancellationToken);
        TableFiles files = SnapshotManifestMessages.ToMessage(copy.Manifest, epoch, TableLineage.Find(catalogue, table));
        // A snapshot's manifest does not state the version. The table's can only have risen since.
        files.FormatVersion = table.Group.Reader.LastApplied.FormatVersion;
        // PurgedThrough promises that the copy contains no history up to that revision, so use the lower of the values from before and
        // after copying. In between, a purge might have finished, or installing a snapshot might have brought purged history back.
        files.PurgedThrough = (ulong)Math.Min(purgedThrough, groups.Purges.GetPurgedRevision(table.Group.GroupId) ?? 0);
        files.WasOpen = !access.IsAccessControlEnabled;
        if (freshness.IsStalenessMeasurable)
            files.StalenessMs = staleness is { } age ? (ulong)ReadFreshnessGate.CeilingMs(age) : BackedUpTable.UnknownStaleness;
        return (copy, files);
    }

    public async Task<IBackupSnapshot?> OpenSnapshotAsync(string table, CancellationToken cancellationToken)
    {
        // Throw instead of returning null: null means that the table was deleted, and the backup would count as complete.
        if (served.Snapshot.Placement?.CheckAllowed(table) is { } exclusion)
            throw new BackupException(exclusion.Message);
        if (served.Snapshot.Faults.TryGetValue(table, out ServerError? fault))
            throw new IOException(fault.Message);
        if (!served.Snapshot.TryGet(Encoding.UTF8.GetBytes(table), out ServedTable? servedTable))
            return null;
        if (!servedTable.IsInitialSyncDone)
            throw new SourceUnavailableException(servedTable.StillSyncingMessage);
        ITableGroup group = servedTable.Group;
        // The read barrier keeps a partitioned node from backing up stale data as if it were current.
        BarrierOutcome barrier = await group.ReadBarrierAsync(cancellationToken);
        if (!barrier.Succeeded || group.UnavailableReason is not null)
            throw new SourceUnavailableException(
                $"table '{table}' cannot be read by this node: {barrier.Reason ?? group.UnavailableReason}");
        (ISnapshotFileSet copy, TableFiles files) = await AsRetryableAsync(() => OpenCopyAsync(servedTable, cancellationToken));
        return new SnapshotFileSource(copy, files);
    }

    private static async Task<T> AsRetryableAsync<T>(Func<Task<T>> read)
    {
        try
        {
            return await read();
        }
        catch (Exception e) when (e is IOException or TimeoutException)
        {
            throw new SourceUnavailableException(e.Message, e);
        }
    }

    private sealed class SnapshotFileSource(ISnapshotFileSet copy, TableFiles files) : IBackupSnapshot
    {
        public TableFiles Files => files;

        public Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken cancellationToken) =>
            AsRetryableAsync(() => copy.ReadAsync((int)part.File, (long)part.Offset, (int)part.Count, cancellationToken));

        public ValueTask DisposeAsync() => copy.DisposeAsync();
    }
}
