using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the History service: lists changes, and compares a table with an earlier state or reverts it. Throws the same
/// exceptions as <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class HistoryCalls
{
    private readonly CallRunner _runner;

    internal HistoryCalls(CallRunner runner) => _runner = runner;

    /// <summary>What <see cref="RevertAsync"/> would change, in pages. Returns at least one, which has the header.</summary>
    public IAsyncEnumerable<CompareResponse> CompareAsync(PastState state, CancellationToken token) =>
        _runner.StreamAsync((invoker, options) => new History.HistoryClient(invoker).Compare(state, options), token);

    /// <summary>Writes earlier content as one new revision.</summary>
    public Task<RevertResponse> RevertAsync(PastState state, CancellationToken token) => _runner.WriteAsync(
        _runner.SessionOf(state.Table), (invoker, options) => new History.HistoryClient(invoker).RevertAsync(state, options), token);

    /// <summary>Orders all sites to remove a table's history from their disks. A dry run lists the places that still have it.</summary>
    public Task<PurgeResponse> PurgeAsync(PurgeRequest request, CancellationToken token) => request.DryRun
        ? _runner.ReadAsync((invoker, options) => new History.HistoryClient(invoker).PurgeAsync(request, options), token)
        : _runner.WriteAsync((invoker, options) => new History.HistoryClient(invoker).PurgeAsync(request, options), token);

    /// <summary>One page of a table's revisions, newest first. Continue until <see cref="TableLogResponse.NextBefore"/> is 0.</summary>
    public Task<TableLogResponse> LogAsync(TableLogRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new History.HistoryClient(invoker).LogAsync(request, options), token);

    /// <summary>The changes of a key that the changelog has, oldest first, in pages.</summary>
    public IAsyncEnumerable<KeyHistoryResponse> KeyAsync(KeyHistoryRequest request, CancellationToken token) =>
        _runner.StreamAsync((invoker, options) => new History.HistoryClient(invoker).Key(request, options), token);
}
