using System.Text;
using Regatta.Backups;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Quotas;
using Regatta.Server.Options;
using Regatta.Server.Sites.Staleness;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Operations.Backups;

/// <summary>Gives the backup code access to this node's tables: lists them and takes their snapshots.</summary>
internal sealed class NodeTables(
    ServerOptions options, ServedTables served, TableCatalogue catalogue, IGroupHost groups, Freshness freshness) : ITableSource
{
    public string? Node => options.EffectiveNodeName;

    /// <summary>The names of the tables that are damaged on this node, or that it cannot open.</summary>
    public string[] Damaged() => [.. served.Snapshot.FaultsAndDamage().Keys];

    public bool IsDamaged(string table) => Damaged().Contains(table);

    /// <summary>Whether every table's staleness is below the bound. Also true if this site cannot measure staleness at all.</summary>
    public bool IsFresherThan(TimeSpan bound) =>
        !freshness.IsKnown || served.Snapshot.Tables.All(table => freshness.StalenessAtBarrier(table) < bound);

    public async Task<CatalogueCopy> CopyCatalogueAsync(CancellationToken cancellationToken)
    {
        BarrierOutcome barrier = await catalogue.Group.ReadBarrierAsync(cancellationToken);
        return barrier.Succeeded ? ReadCatalogue() : throw new TryAgainException($"the list of tables cannot be read: {barrier.Reason}");
    }

    /// <summary>
    /// Reads the catalogue for a backup. Call this after a read barrier. The result also lists tables that this node cannot read; if there
    /// are any, only another node can make a complete backup.
    /// </summary>
    public CatalogueCopy ReadCatalogue()
    {
        served.ThrowUnlessListed();
        // Read the site epoch before the content, so that the backup is never labeled with an epoch that is newer than its data.
        long epoch = catalogue.Group.Reader.Epoch.Number;
        CatalogueState state = catalogue.Read();
        using ITableView view = catalogue.Group.Reader.OpenView();
        return CopyOf(state, epoch, view);
    }

    /// <summary>Copies the catalogue's table names, access rules and quotas for a backup.</summary>
    /// <param name="view">The catalogue at the revision of <paramref name="state"/>, or a later one.</param>
    public static CatalogueCopy CopyOf(CatalogueState state, long epoch, ITableView view) => new()
    {
        Epoch = (ulong)epoch,
        Revision = (ulong)state.Revision,
        // Skip each ring's copy of a staged table. After a restore, these copies are rebuilt from the staged table.
        Tables = { state.Tables.Select(static table => table.Name).Where(static name => !StagedName.IsRing(name)) },
        Access = AccessRecords.Copy(AccessRecords.Read(view)),
        Quotas = QuotaRecords.Read(view) is { IsEmpty: false } quotas ? quotas.ToMessage() : null,
    };

    /// <summary>
    /// Takes a snapshot of a table, and returns it with a description of its files and staleness. Call this after a read barrier.
    /// </summary>
    public async Task<(ITableFiles Copy, TableFiles Files)> OpenAsync(ServedTable table, CancellationToken cancellationToken)
    {
        // Read the staleness before the revision, so that the copy is at least as fresh as reported.
        TimeSpan? staleness = freshness.StalenessAtBarrier(table);
        long epoch = table.Group.Reader.Epoch.Number;
        long revision = table.Group.Reader.Revision;
        if (table.Group.Reader.IsErased)
            throw new IOException($"table '{table.Name}' was erased here, because this site is no longer allowed to store it");
        long purged = groups.Purges.PurgedThrough(table.Group.GroupId) ?? 0;
        ITableFiles copy = await groups.CopyAsync(table.Group.GroupId, revision, cancellationToken);
        TableFiles files = CopyMessages.Write(copy.Manifest, epoch);
        // PurgedThrough promises that the copy contains no history up to that revision, so use the lower of the values from before and
        // after copying. In between, a purge might have finished, or installing a snapshot might have brought purged history back.
        files.PurgedThrough = (ulong)Math.Min(purged, groups.Purges.PurgedThrough(table.Group.GroupId) ?? 0);
        if (freshness.IsKnown)
            files.StalenessMs = staleness is { } known ? (ulong)Freshness.Milliseconds(known) : BackedUpTable.UnknownStaleness;
        return (copy, files);
    }

    public async Task<ICopiedTable?> CopyAsync(string table, CancellationToken cancellationToken)
    {
        // Throw instead of returning null: null means that the table was deleted, and the backup would count as complete.
        if (served.Snapshot.Placement?.Exclusion(table) is { } exclusion)
            throw new BackupException(exclusion.Message);
        if (served.Snapshot.Faults.TryGetValue(table, out ServerError? fault))
            throw new IOException(fault.Message);
        if (!served.Snapshot.TryGet(Encoding.UTF8.GetBytes(table), out ServedTable? found))
            return null;
        if (!found.HasArrived)
            throw new TryAgainException(found.NotArrived);
        ITableGroup group = found.Group;
        // The read barrier keeps a partitioned node from backing up stale data as if it were current.
        BarrierOutcome barrier = await group.ReadBarrierAsync(cancellationToken);
        if (!barrier.Succeeded || group.Withheld is not null)
            throw new TryAgainException($"table '{table}' cannot be read by this node: {barrier.Reason ?? group.Withheld}");
        (ITableFiles copy, TableFiles files) = await RetriedAsync(() => OpenAsync(found, cancellationToken));
        return new Copy(copy, files);
    }

    private static async Task<T> RetriedAsync<T>(Func<Task<T>> read)
    {
        try
        {
            return await read();
        }
        catch (Exception e) when (e is IOException or TimeoutException)
        {
            throw new TryAgainException(e.Message, e);
        }
    }

    /// <summary>Adapts a snapshot of a local table to the interface from which backups read files.</summary>
    private sealed class Copy(ITableFiles copy, TableFiles files) : ICopiedTable
    {
        public TableFiles Files => files;

        public Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken cancellationToken) =>
            RetriedAsync(() => copy.ReadAsync((int)part.File, (long)part.Offset, (int)part.Count, cancellationToken));

        public ValueTask DisposeAsync() => copy.DisposeAsync();
    }
}
