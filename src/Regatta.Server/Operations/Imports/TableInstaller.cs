using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Tables;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Operations.Imports;

/// <summary>Turns a set of files into a table, for restores and for <c>regatta import --replace</c>. Thread-safe.</summary>
internal sealed partial class TableInstaller(
    PrefilledTableCreator creator, TableCatalogue catalogue, ServedTables served, HistoryBreakProposer breaks, IRestoreGuard guard,
    ILogger<TableInstaller> logger)
{
    /// <summary>Installs files as a hidden table, breaks its history, and gives it its name. The caller must be authorized.</summary>
    /// <param name="freeze">Must cover the table that is replaced, unless this is a dry run.</param>
    /// <param name="customize">Adds the caller's own steps and checks.</param>
    /// <returns>The table's incarnation number, or 0 for a dry run.</returns>
    public async Task<long> InstallAsync(
        RestoreTable table, ISnapshotFileSet files, TableFreeze freeze, Action reauthorize,
        Func<PrefilledTableSpec, PrefilledTableSpec> customize, CancellationToken cancellationToken)
    {
        string name = table.Name;
        SnapshotManifest manifest = files.Manifest;
        breaks.ThrowIfClockIsWrong(table.BumpRevision);
        long incarnation = await creator.CreateAsync(PlanAsync, preemptedName: null, cancellationToken);
        if (!table.DryRun)
            LogRestored(name, CatalogueKeys.ToGroupId(incarnation), manifest.Applied.Revision);
        return incarnation;

        async Task<PrefilledTableSpec?> PlanAsync()
        {
            if (!table.Replace && catalogue.Find(name) is not null)
                throw AlreadyExistsError(name).ToException();
            if (await FindOrphanDraftErrorAsync(table, cancellationToken) is { } error)
                throw error.ToException();
            long firstRevision =
                breaks.GetBreakRevision(Math.Max(manifest.Applied.Revision, HighestKnownRevision(name)), table.BumpRevision);
            // A dry run needs the files only to look for leases, or if the guard must compare them with the existing table.
            bool needsFiles = !table.DryRun || BecomesDraft(table) || await guard.ProtectsAsync(catalogue.Find(name), cancellationToken);
            if (!needsFiles)
            {
                await creator.ThrowIfCannotCreateAsync(name, cancellationToken);
                return null;
            }

            PrefilledTableSpec spec = CreateSpec(table, files, firstRevision, reauthorize, cancellationToken);
            return customize(spec with { Freeze = table.DryRun ? null : freeze });
        }
    }

    /// <summary>The highest revision that any current or former table with this name has reached, as far as this node knows.</summary>
    public long HighestKnownRevision(string name) => Math.Max(
        Math.Max(catalogue.FindDeletedTableRevision(name) ?? 0, catalogue.Find(name)?.FirstRevision ?? 0),
        served.Snapshot.Find(name)?.Group.Reader.Revision ?? 0);

    private static ServerError AlreadyExistsError(string name) => new(
        ErrorKind.AlreadyExists,
        $"table '{name}' already exists, so it was not restored: restore under another name (--as), or use --replace to overwrite it");

    private static ServerError LeasesInDraftError(string draft) => ServerError.FailedPrecondition(
        $"cannot restore to '{draft}', because the backup has leases, and a draft cannot have any; nothing was changed. "
        + $"Restore with `--as TEMP_TABLE`, then run `regatta table revert {draft} --like TEMP_TABLE`");

    private static string GetNameInBackup(RestoreTable table) => table.NameInBackup.Length > 0 ? table.NameInBackup : table.Name;

    private static bool BecomesDraft(RestoreTable table) => StagedTableNames.IsDraft(table.Name) && GetNameInBackup(table) != table.Name;

    /// <summary>Refuses to create a draft for a table that is not staged. Nothing would release or remove that draft.</summary>
    private async Task<ServerError?> FindOrphanDraftErrorAsync(RestoreTable table, CancellationToken cancellationToken)
    {
        if (!StagedTableNames.IsDraft(table.Name) || catalogue.Find(table.Name) is not null)
            return null;
        // The draft's table can be restored later, and a dry run of a whole backup never restores it.
        if (table.NameInBackup == table.Name)
            return null;
        string owner = StagedTableNames.TableOf(table.Name);
        if (await guard.ProtectsAsync(catalogue.Find(owner), cancellationToken))
            return null;
        return ServerError.FailedPrecondition(
            $"cannot restore to '{table.Name}', because table '{owner}' does not use staged releases; nothing was changed. "
            + $"Choose another name with --as, or first run `regatta release init {owner}`");
    }

    private PrefilledTableSpec CreateSpec(
        RestoreTable table, ISnapshotFileSet files, long firstRevision, Action reauthorize, CancellationToken cancellationToken)
    {
        RestoreCheck? check = null;
        return new PrefilledTableSpec(table.Name, firstRevision, Import: null, FillAsync, ValidateAsync, table.DryRun);

        async Task FillAsync(PendingRestore restore, ITableGroup group)
        {
            await creator.InstallFilesAsync(group, files, cancellationToken);
            reauthorize();
            if (BecomesDraft(table) && group.Reader.LeaseCount > 0)
                throw LeasesInDraftError(table.Name).ToException();
            check = guard.CreateCheck(group.Reader, files.Manifest.Applied.Incarnation, GetNameInBackup(table));
            if (!table.DryRun)
                await BreakHistoryAsync(restore, group, cancellationToken);
        }

        // The creator validates a table only after it has filled it.
        async Task<ServerError?> ValidateAsync(CatalogueTable? existing)
        {
            if (existing is not null && !table.Replace)
                return AlreadyExistsError(table.Name);
            if (await FindOrphanDraftErrorAsync(table, cancellationToken) is { } orphanError)
                return orphanError;
            if (await check!(existing, cancellationToken) is { } error)
                return error;
            if (HighestKnownRevision(table.Name) >= firstRevision)
                return PrefilledTableCreator.ConcurrentChangeError;
            return null;
        }
    }

    private async Task BreakHistoryAsync(PendingRestore restore, ITableGroup group, CancellationToken cancellationToken)
    {
        Incarnation incarnation = new(catalogue.HistoryId, restore.IncarnationNumber);
        await guard.DetachAsync(group, restore.Name, incarnation, cancellationToken);
        BreakCommand breakCommand =
            new(restore.FirstRevision, default, incarnation) { PreviousBreakRevision = group.Reader.Break.Revision };
        await PrefilledTableCreator.ProposeUntilRevisionAsync(
            group, restore.FirstRevision, () => breaks.ProposeAsync(restore.Name, group, breakCommand, cancellationToken),
            cancellationToken);
    }

    [LoggerMessage(LogLevel.Information, "Table {Table} (group {GroupId}) was restored from a copy at revision {Revision}")]
    private partial void LogRestored(string table, long groupId, long revision);
}
