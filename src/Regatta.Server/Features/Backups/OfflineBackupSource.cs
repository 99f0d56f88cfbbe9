using Regatta.Backups;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Operations.Recovery;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Features.Backups;

/// <summary>Lets a backup read tables from a stopped node's data directory. Reports their staleness as unknown.</summary>
public sealed class OfflineBackupSource : IBackupSource
{
    private readonly StoppedNodeDirectory _node;
    private readonly CatalogueCopy _catalogue;

    /// <summary>The source is valid until the directory is disposed or a recovery begins.</summary>
    /// <exception cref="Storage.StorageRefusedException">The node had not finished fetching the catalogue.</exception>
    public OfflineBackupSource(StoppedNodeDirectory node)
    {
        _node = node;
        _catalogue = node.ReadCatalogue(LiveBackupSource.ToCatalogueCopy);
    }

    public string? NodeName => null;

    public Task<CatalogueCopy> CopyCatalogueAsync(CancellationToken cancellationToken)
    {
        if (_node.Contents.Tables.FirstOrDefault(static table => table.HasDiverged) is { } diverged)
        {
            throw new IOException(
                $"table '{diverged.Name}' has diverged from the other nodes on this disk: use another disk, or name tables with --tables");
        }

        return Task.FromResult(_catalogue);
    }

    public Task<IBackupSnapshot?> OpenSnapshotAsync(string table, CancellationToken cancellationToken)
    {
        if (_node.Contents.Tables.FirstOrDefault(entry => entry.Name == table) is not { } diskTable)
            return Task.FromResult<IBackupSnapshot?>(null);
        if (diskTable.Problem is { } problem)
            throw new IOException($"table '{table}' is missing on this disk: {problem.TrimEnd('.')}. Name the others with --tables");
        (string directory, SnapshotManifest manifest) = _node.CheckpointTable(table, cancellationToken);
        TableLineage? lineage = _node.ReadCatalogue((state, _, _) => state.Tables.First(entry => entry.Name == table).Lineage);
        TableFiles files = SnapshotManifestMessages.ToMessage(manifest, diskTable.Epoch, lineage);
        files.StalenessMs = BackedUpTable.UnknownStaleness;
        files.WasOpen = _catalogue.Access.Rules.Count == 0;
        return Task.FromResult<IBackupSnapshot?>(new CheckpointFileSource(directory, files));
    }

    private sealed class CheckpointFileSource(string directory, TableFiles files) : IBackupSnapshot
    {
        public TableFiles Files => files;

        public async Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken cancellationToken)
        {
            await using FileStream file = File.OpenRead(Path.Combine(directory, files.Files[(int)part.File].Name));
            file.Position = (long)part.Offset;
            byte[] bytes = new byte[part.Count];
            await file.ReadExactlyAsync(bytes, cancellationToken);
            return bytes;
        }

        public ValueTask DisposeAsync() => ValueTask.CompletedTask;
    }
}
