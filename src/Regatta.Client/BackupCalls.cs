using Grpc.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Backup service: downloads and restores the files of tables. Throws the same exceptions as <see cref="KeyValueCalls"/>.
/// File transfers have no timeout, because large tables take a long time.
/// </summary>
public sealed class BackupCalls
{
    private const int MaxPageBytes = 256 << 10;

    /// <summary>A parsed record takes far more of the node's memory than a small one takes on the wire.</summary>
    private const int MaxPageRecords = 2048;

    /// <summary>An upper bound on the tags and lengths around a record's key and value.</summary>
    private const int RecordOverheadBytes = 16;

    private readonly FailoverCallRunner _runner;

    internal BackupCalls(FailoverCallRunner runner) => _runner = runner;

    /// <summary>Asks the node to take a snapshot of a table, and returns a handle for downloading it.</summary>
    public async Task<CopiedTable> CopyAsync(string table, CancellationToken token)
    {
        DuplexCall<CopyRequest, CopyResponse> call = _runner.OpenDuplex(
            (invoker, options) => new Backup.BackupClient(invoker).Copy(options), isWrite: false, token);
        try
        {
            return new CopiedTable(call, _runner, (await call.SendAndReceiveAsync(new CopyRequest { Table = table }, token)
                .ConfigureAwait(false)).Files);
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
        using DuplexCall<RestoreRequest, RestoreResponse> call = _runner.OpenDuplex(
            (invoker, options) => new Backup.BackupClient(invoker).Restore(options), isWrite: !table.DryRun, token);
        RestoreResponse reply = await call.SendAndReceiveAsync(new RestoreRequest { Table = table }, token).ConfigureAwait(false);
        while (reply.Part is { } part)
        {
            ReadOnlyMemory<byte> data = await read(part, token).ConfigureAwait(false);
            reply =
                await call.SendAndReceiveAsync(new RestoreRequest { Data = Google.Protobuf.UnsafeByteOperations.UnsafeWrap(data) }, token)
                    .ConfigureAwait(false);
        }

        return reply.Restored;
    }

    /// <summary>
    /// Replaces a table's whole content, or creates the table. Like a restore, this is a history break: it ends watches and leases. The
    /// table refuses writes meanwhile. Completes when the new table can be used.
    /// </summary>
    /// <param name="records">In ascending order of keys, without duplicates. If enumerating them throws or pauses for two
    /// minutes, nothing is changed.</param>
    public async Task<ReplaceResponse> ReplaceAsync(ReplaceTable table, IAsyncEnumerable<ReplaceRecord> records, CancellationToken token)
    {
        EndpointRound round = _runner.BeginRound();
        while (true)
        {
            using DuplexCall<ReplaceRequest, ReplaceResponse> call = _runner.OpenDuplex(
                (invoker, options) => new Backup.BackupClient(invoker).Replace(options), isWrite: false, token);
            ReplaceResponse limits;
            try
            {
                limits = await call.SendAndReceiveAsync(new ReplaceRequest { Table = table }, token).ConfigureAwait(false);
            }
            catch (RegattaException e) when (e is { Kind: FailureKind.Unreachable, InnerException: RpcException cause })
            {
                if (await round.TryAdvanceAsync(cause, token).ConfigureAwait(false))
                    continue;
                throw;
            }

            await SendAsync(call, records, Math.Min(MaxPageBytes, limits.MaxKeyBytes + limits.MaxValueBytes), token).ConfigureAwait(false);
            call.IsWrite = !table.DryRun;
            return await call.SendAndReceiveAsync(new ReplaceRequest { Last = true }, token).ConfigureAwait(false);
        }
    }

    internal DuplexCall<FreezeRequest, FreezeResponse> OpenFreeze() => _runner.OpenDuplex(
        static (invoker, options) => new Backup.BackupClient(invoker).Freeze(options), isWrite: false, CancellationToken.None);

    private static async Task SendAsync(
        DuplexCall<ReplaceRequest, ReplaceResponse> call, IAsyncEnumerable<ReplaceRecord> records, int maxBytes, CancellationToken token)
    {
        (ReplaceRequest page, long pageBytes) = (new(), 0);
        await foreach (ReplaceRecord record in records.WithCancellation(token).ConfigureAwait(false))
        {
            long bytes = (long)record.Key.Length + record.Value.Length + RecordOverheadBytes;
            if (pageBytes > 0 && (pageBytes + bytes > maxBytes || page.Records.Count == MaxPageRecords))
            {
                await call.SendAsync(page, token).ConfigureAwait(false);
                (page, pageBytes) = (new(), 0);
            }

            page.Records.Add(record);
            pageBytes += bytes;
        }

        await call.SendAsync(page, token).ConfigureAwait(false);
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
    private readonly FailoverCallRunner _runner;

    internal CopiedTable(DuplexCall<CopyRequest, CopyResponse> call, FailoverCallRunner runner, TableFiles files) =>
        (_call, _runner, Files) = (call, runner, files);

    public TableFiles Files { get; }

    /// <summary>Downloads the given part of one of the snapshot's files.</summary>
    public async Task<ReadOnlyMemory<byte>> ReadAsync(FilePart part, CancellationToken token) =>
        (await _call.SendAndReceiveAsync(new CopyRequest { Part = part, Token = _runner.GetRenewedToken() }, token)
            .ConfigureAwait(false)).Data.Memory;

    public void Dispose() => _call.Dispose();
}
