using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Backup service: downloads and restores the files of tables. Throws the same exceptions as <see cref="KeyValueCalls"/>.
/// File transfers have no timeout, because large tables take a long time.
/// </summary>
public sealed class BackupCalls
{
    private readonly CallRunner _runner;

    internal BackupCalls(CallRunner runner) => _runner = runner;

    /// <summary>Asks the node to take a snapshot of a table, and returns a handle for downloading it.</summary>
    public async Task<CopiedTable> CopyAsync(string table, CancellationToken token)
    {
        DuplexCall<CopyRequest, CopyResponse> call = _runner.Duplex(
            (invoker, options) => new Backup.BackupClient(invoker).Copy(options), isWrite: false, token);
        try
        {
            return new CopiedTable(call, (await call.AskAsync(new CopyRequest { Table = table }, token)).Files);
        }
        catch
        {
            call.Dispose();
            throw;
        }
    }

    /// <summary>Creates a table from the files of a backup. Completes when the table can be used.</summary>
    /// <param name="read">Reads the part of a backup file that the node asks for.</param>
    public async Task<RestoredTable> RestoreAsync(
        RestoreTable table, Func<FilePart, CancellationToken, Task<ReadOnlyMemory<byte>>> read, CancellationToken token)
    {
        using DuplexCall<RestoreRequest, RestoreResponse> call = _runner.Duplex(
            (invoker, options) => new Backup.BackupClient(invoker).Restore(options), isWrite: !table.DryRun, token);
        RestoreResponse reply = await call.AskAsync(new RestoreRequest { Table = table }, token);
        while (reply.Part is { } part)
        {
            ReadOnlyMemory<byte> data = await read(part, token);
            reply = await call.AskAsync(new RestoreRequest { Data = Google.Protobuf.UnsafeByteOperations.UnsafeWrap(data) }, token);
        }

        return reply.Restored;
    }

    /// <summary>Gets the metadata to back up: the names of all tables, the access rules and the token hashes.</summary>
    public Task<CatalogueCopy> CopyCatalogueAsync(CancellationToken token) =>
        _runner.ReadAsync(static (invoker, options) => new Backup.BackupClient(invoker).CopyCatalogueAsync(new(), options), token);

    /// <summary>Restores access rules and tokens from a backup, but only if the site has no rules yet.</summary>
    public Task<RestoreAccessResponse> RestoreAccessAsync(RestoreAccessRequest request, CancellationToken token)
    {
        UnaryCall<RestoreAccessResponse> call = (invoker, options) => new Backup.BackupClient(invoker).RestoreAccessAsync(request, options);
        return request.DryRun ? _runner.ReadAsync(call, token) : _runner.WriteAsync(call, token);
    }
}

/// <summary>
/// A handle for downloading a table snapshot from a node. The node deletes the snapshot when the handle is disposed. Not thread-safe.
/// </summary>
public sealed class CopiedTable : IDisposable
{
    private readonly DuplexCall<CopyRequest, CopyResponse> _call;

    internal CopiedTable(DuplexCall<CopyRequest, CopyResponse> call, TableFiles files) => (_call, Files) = (call, files);

    public TableFiles Files { get; }

    /// <summary>Downloads the given part of one of the snapshot's files.</summary>
    public async Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken token) =>
        (await _call.AskAsync(new CopyRequest { Part = part }, token)).Data.Memory;

    public void Dispose() => _call.Dispose();
}
