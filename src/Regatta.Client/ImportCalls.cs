using Grpc.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the Import service, which copies another store's data into a table and preserves its revisions. Throws the same exceptions as
/// <see cref="KeyValueCalls"/>. After a failure, call <see cref="StatusAsync"/> to find out where to resume. Calls that upload keys have no
/// timeout.
/// </summary>
public sealed class ImportCalls
{
    /// <summary>The target size of one request. Keys are added to a request until it reaches this size.</summary>
    private const int TargetRequestBytes = 256 << 10;

    private const int LeasesPerRequest = 1000;

    private readonly FailoverCallRunner _runner;

    internal ImportCalls(FailoverCallRunner runner) => _runner = runner;

    /// <summary>Gets the progress of a table's import with a linearizable read.</summary>
    public Task<ImportStatus> StatusAsync(string table, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new Import.ImportClient(invoker).StatusAsync(new() { Table = table }, options), token);

    /// <summary>Creates the table from a full copy of the source store's keys at one revision.</summary>
    /// <param name="table">The request that describes the table. Leave its keys empty.</param>
    /// <param name="keys">The keys to load, in ascending order.</param>
    /// <param name="token">Cancels the import.</param>
    public Task<ImportStatus> LoadAsync(ImportLoadRequest table, IAsyncEnumerable<ImportedKey> keys, CancellationToken token) => SendAsync(
        static (invoker, options) => new Import.ImportClient(invoker).Load(options), keys,
        (batch, hasMore) => new ImportLoadRequest(table) { Keys = { batch }, More = hasMore }, token);

    /// <summary>
    /// Applies changes from the source store to the table. The changes must make up complete, consecutive revisions. They are ignored
    /// unless their first revision directly follows the table's current revision.
    /// </summary>
    public Task<ImportStatus> ApplyAsync(string table, long incarnation, IEnumerable<ImportedKey> changes, CancellationToken token) =>
        SendAsync(
            static (invoker, options) => new Import.ImportClient(invoker).Apply(options), changes.ToAsyncEnumerable(),
            (batch, hasMore) => new ImportApplyRequest { Table = table, Incarnation = incarnation, Changes = { batch }, More = hasMore },
            token);

    /// <summary>Finishes the import, provided that the table is at the revision given in the request.</summary>
    /// <param name="table">The request that describes the table. Leave its leases empty.</param>
    /// <param name="leases">All leases of the source store.</param>
    /// <param name="token">Cancels the call.</param>
    public async Task<ImportStatus> FinishAsync(ImportFinishRequest table, IEnumerable<LeaseInfo> leases, CancellationToken token)
    {
        foreach (LeaseInfo[] batch in leases.Chunk(LeasesPerRequest))
            await FinishAsync(new ImportFinishRequest(table) { Leases = { batch }, More = true }, token).ConfigureAwait(false);
        return await FinishAsync(table, token).ConfigureAwait(false);
    }

    private Task<ImportStatus> FinishAsync(ImportFinishRequest request, CancellationToken token) =>
        _runner.WriteAsync((invoker, options) => new Import.ImportClient(invoker).FinishAsync(request, options), token);

    private async Task<ImportStatus> SendAsync<TRequest>(
        Func<CallInvoker, CallOptions, AsyncDuplexStreamingCall<TRequest, ImportStatus>> open, IAsyncEnumerable<ImportedKey> keys,
        Func<List<ImportedKey>, bool, TRequest> createRequest, CancellationToken token)
    {
        using DuplexCall<TRequest, ImportStatus> call = _runner.OpenDuplex(open, isWrite: true, token);
        List<ImportedKey> batch = [];
        long bytes = 0;
        await foreach (ImportedKey key in keys.WithCancellation(token).ConfigureAwait(false))
        {
            if (bytes >= TargetRequestBytes)
            {
                await call.SendAndReceiveAsync(createRequest(batch, true), token).ConfigureAwait(false);
                (batch, bytes) = ([], 0);
            }

            batch.Add(key);
            bytes += key.CalculateSize();
        }

        return await call.SendAndReceiveAsync(createRequest(batch, false), token).ConfigureAwait(false);
    }
}
