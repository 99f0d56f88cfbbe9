using Grpc.Core;
using Regatta.Backups;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

internal sealed class SiteBackupSource(RegattaClient client) : IBackupSource
{
    public string? NodeName => null;

    public Task<CatalogueCopy> CopyCatalogueAsync(CancellationToken cancellationToken) =>
        client.Backups.CopyCatalogueAsync(cancellationToken);

    public async Task<IBackupSnapshot?> OpenSnapshotAsync(string table, CancellationToken cancellationToken)
    {
        try
        {
            return new BackupSnapshot(await WrapTransientErrorsAsync(() => client.Backups.CopyAsync(table, cancellationToken)));
        }
        catch (RegattaException e) when (e.Status == StatusCode.NotFound)
        {
            return null;
        }
    }

    private static async Task<T> WrapTransientErrorsAsync<T>(Func<Task<T>> call)
    {
        try
        {
            return await call();
        }
        catch (RegattaException e) when (e.Kind == FailureKind.Unreachable || e.Status == StatusCode.DataLoss)
        {
            throw new SourceUnavailableException(e.Message, e);
        }
    }

    private sealed class BackupSnapshot(CopiedTable snapshot) : IBackupSnapshot
    {
        public TableFiles Files => snapshot.Files;

        public Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken cancellationToken) =>
            WrapTransientErrorsAsync(() => snapshot.ReadAsync(part, cancellationToken));

        public ValueTask DisposeAsync()
        {
            snapshot.Dispose();
            return ValueTask.CompletedTask;
        }
    }
}
