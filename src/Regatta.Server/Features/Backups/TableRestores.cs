using Regatta.Protocol.V1Ext;
using Regatta.Replication.Feed;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Operations.Imports;
using Regatta.Server.Operations.Upgrades;
using Regatta.Server.Options;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Features.Backups;

/// <summary>Restores tables at the leader site. Clients do not see a table until it is fully restored. Thread-safe.</summary>
internal sealed class TableRestores(
    TableInstaller installer, TableCatalogue catalogue, IGroupHost groups, Authorizer access, WriteGate gate, HistoryBreakProposer breaks,
    TableFreezer freezer, NodeDirectory directory, StorageUpgrade upgrade, ServerOptions options)
{
    /// <summary>A client that keeps tables frozen sends a request every few seconds.</summary>
    private static readonly TimeSpan MaxFreezeSilence = TimeSpan.FromSeconds(30);

    private static readonly ServerError NotLeaderSiteError = ServerError.FailedPrecondition(
        "this node cannot restore tables, because its site is not the leader site; use a node of the leader site");

    private static readonly ServerError TablesApiDisabledError = ServerError.FailedPrecondition(
        "this node cannot restore tables, because its tables.enabled setting is false; set it to true, or use another node");

    /// <summary>Restores a table from a backup, and completes when the table is usable on this node.</summary>
    /// <param name="read">Reads part of a backup file, given the file's index in the manifest, an offset and a byte count.</param>
    /// <returns>The restored table's incarnation number, or 0 for a dry run.</returns>
    /// <exception cref="ServerException">
    /// The restore was refused and changed nothing, unless the status is UNKNOWN: then it might have taken effect.
    /// </exception>
    /// <exception cref="InvalidDataException">The backup is damaged; nothing was changed.</exception>
    /// <exception cref="IOException">The site cannot store the table at the moment; nothing was changed.</exception>
    public async Task<long> RestoreAsync(
        Call call, RestoreTable table, Func<int, long, int, CancellationToken, Task<ReadOnlyMemory<byte>>> read,
        CancellationToken cancellationToken)
    {
        call.AuditDetail = table.DryRun ? "dry run" : null;
        Action reauthorize = AdmitAndGetReauthorizer(call, table.Name);
        if (table.Files is null)
            throw ServerError.Invalid("the restore request does not list the backup's files; set the field 'files'").ToException();
        SnapshotManifest manifest = SnapshotManifestMessages.ToManifest(table.Files);
        await upgrade.ThrowUnlessWrittenAsync(table.Files.FormatVersion, cancellationToken);
        TableLineage? lineage = GetLineage(table);
        bool replaces = table.Replace && !table.DryRun;
        await using TableFreeze freeze =
            replaces ? await freezer.JoinOrBeginAsync(table.Name, table.Freeze, cancellationToken) : freezer.None();
        await using ClientBackupFiles files = new(manifest, ReadAsync);
        return await installer.InstallAsync(table, files, freeze, reauthorize, plan => plan with { Lineage = lineage }, cancellationToken);

        Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken token)
        {
            reauthorize();
            freeze.ThrowIfEnded();
            return freeze.AwaitClientAsync(read(file, offset, count, token));
        }
    }

    /// <summary>Keeps tables frozen while a client prepares and runs their replacements. Returns when the freeze has ended.</summary>
    /// <param name="accept">Tells the client that the tables are frozen.</param>
    /// <param name="receive">Receives the client's next request.</param>
    public async Task FreezeAsync(
        Call call, FreezeRequest first, Func<FreezeResponse, Task> accept, Func<CancellationToken, Task<FreezeRequest>> receive,
        CancellationToken cancellationToken)
    {
        if (first.Tables.Count == 0)
            throw ServerError.Invalid("the first message of the stream must set the field 'tables'").ToException();
        Action[] reauthorizers = [.. first.Tables.Distinct().Select(name => AdmitAndGetReauthorizer(call, name))];
        await using TableFreeze freeze = await freezer.BeginAsync(first.Tables, cancellationToken);
        await call.WriteAuditEntryAsync(error: null);
        await accept(new FreezeResponse { Id = freeze.Id });
        for (FreezeRequest request = first; !request.Last;)
        {
            request = await freeze.AwaitClientAsync(receive(cancellationToken), MaxFreezeSilence);
            Array.ForEach(reauthorizers, static reauthorize => reauthorize());
        }
    }

    /// <summary>
    /// Restores a backup in Go Regatta's format. Like Go Regatta, it replaces an existing table. Throws the same exceptions as
    /// <see cref="RestoreAsync"/>.
    /// </summary>
    public async Task RestoreGoBackupAsync(
        Call call, string name, IAsyncEnumerable<ReadOnlyMemory<byte>> chunks, CancellationToken cancellationToken)
    {
        Action reauthorize = AdmitAndGetReauthorizer(call, name);
        await using TableFreeze freeze = await freezer.BeginAsync([name], cancellationToken);
        using ReceivedGoSnapshot backup =
            await ReceivedGoSnapshot.ReceiveAsync(ReadChunksAsync(), directory.ScratchPath, () => groups.DiskShortage, cancellationToken);
        // A Go Regatta backup has no revisions, so give all its keys a revision above any that a table of this name has used.
        long revision = breaks.GetBreakRevision(installer.HighestKnownRevision(name), bump: 0);
        await using ISnapshotFileSet files = await groups.BuildSnapshotAsync(
            catalogue.Incarnation, revision, epoch: default, historyBreak: default,
            backup.ReadPages(revision, cancellationToken).ToAsyncEnumerable(), cancellationToken);
        RestoreTable table = new() { Name = name, Replace = true };
        await installer.InstallAsync(table, files, freeze, reauthorize, static plan => plan, cancellationToken);

        async IAsyncEnumerable<ReadOnlyMemory<byte>> ReadChunksAsync()
        {
            await using IAsyncEnumerator<ReadOnlyMemory<byte>> source = chunks.GetAsyncEnumerator(cancellationToken);
            while (await freeze.AwaitClientAsync(source.MoveNextAsync().AsTask()))
            {
                reauthorize();
                freeze.ThrowIfEnded();
                yield return source.Current;
            }
        }
    }

    /// <returns>A check that throws once the caller has lost its right. The client decides how long a restore takes.</returns>
    private Action AdmitAndGetReauthorizer(Call call, string name)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.Admin(name));
        access.CheckTablesToken(call);
        if (StagedTableNames.IsRing(name))
        {
            throw ServerError.Invalid(
                "cannot restore to a name of the form TABLE@RING, which is reserved for staged releases; "
                + "use the name without @RING, or choose another name with --as")
                .ToException();
        }

        if (TableName.ValidateCopy(StagedTableNames.TableOf(name)) is { } problem)
            throw ServerError.Invalid(problem).ToException();
        gate.ThrowIfHoldingWrites();
        if (!gate.IsLeaderSite)
            throw NotLeaderSiteError.ToException();
        if (!options.TablesEnabled)
            throw TablesApiDisabledError.ToException();
        return reauthorize;
    }

    /// <returns>Null under another name, because the clients of that name have copied another table.</returns>
    private TableLineage? GetLineage(RestoreTable table)
    {
        if (table.NameInBackup.Length > 0 && table.NameInBackup != table.Name)
            return null;
        return TableLineage.Of(SnapshotManifestMessages.ReadDeployments(table.Files).Where(id => id != catalogue.HistoryId));
    }

    private sealed record ClientBackupFiles(
        SnapshotManifest Manifest, Func<int, long, int, CancellationToken, Task<ReadOnlyMemory<byte>>> ReadChunk)
        : ISnapshotFileSet
    {
        public Task<ReadOnlyMemory<byte>> ReadAsync(int file, long offset, int count, CancellationToken cancellationToken) =>
            ReadChunk(file, offset, count, cancellationToken);

        public ValueTask DisposeAsync() => ValueTask.CompletedTask;
    }
}
