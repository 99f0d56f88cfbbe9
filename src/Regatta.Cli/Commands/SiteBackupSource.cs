using Grpc.Core;
using Regatta.Backups;
using Regatta.Client;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>Reads the tables of a running site through the client API, for <c>regatta backup create</c>.</summary>
internal sealed class SiteBackupSource(RegattaClient client) : ITableSource
{
    public string? Node => null;

    public Task<CatalogueCopy> CopyCatalogueAsync(CancellationToken cancellationToken) =>
        client.Backups.CopyCatalogueAsync(cancellationToken);

    public async Task<ICopiedTable?> CopyAsync(string table, CancellationToken cancellationToken)
    {
        try
        {
            return new Copy(await RetriedAsync(() => client.Backups.CopyAsync(table, cancellationToken)));
        }
        catch (RegattaException e) when (e.Status == StatusCode.NotFound)
        {
            return null;
        }
    }

    private static async Task<T> RetriedAsync<T>(Func<Task<T>> call)
    {
        try
        {
            return await call();
        }
        catch (RegattaException e) when (e.Kind == FailureKind.Unreachable || e.Status == StatusCode.DataLoss)
        {
            throw new TryAgainException(e.Message, e);
        }
    }

    /// <summary>Adapts the client's handle for a table snapshot (<c>CopiedTable</c>) to the backup library's <c>ICopiedTable</c>.</summary>
    private sealed class Copy(CopiedTable copied) : ICopiedTable
    {
        public TableFiles Files => copied.Files;

        public Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken cancellationToken) =>
            RetriedAsync(() => copied.ReadAsync(part, cancellationToken));

        public ValueTask DisposeAsync()
        {
            copied.Dispose();
            return ValueTask.CompletedTask;
        }
    }
}
