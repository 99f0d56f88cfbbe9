using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Client for the History service: lists changes, and compares a table with an earlier state or reverts it. Throws the same
/// exceptions as <see cref="KeyValueCalls"/>.
/// </summary>
public sealed class HistoryCalls
{
    private readonly FailoverCallRunner _runner;

    internal HistoryCalls(FailoverCallRunner runner) => _runner = runner;

    /// <summary>
    /// Lists what <see cref="RevertAsync"/> would change. Always returns at least one page, which has the response header.
    /// </summary>
    public IAsyncEnumerable<CompareResponse> CompareAsync(PastState state, CancellationToken token) =>
        _runner.StreamAsync((invoker, options) => new History.HistoryClient(invoker).Compare(state, options), token);

    /// <summary>Restores a table or key to an earlier state by writing that state as one new revision.</summary>
    public Task<RevertResponse> RevertAsync(PastState state, CancellationToken token) => _runner.WriteAsync(
        _runner.GetSession(state.Table), (invoker, options) => new History.HistoryClient(invoker).RevertAsync(state, options), token);

    /// <summary>Tells all sites to erase a table's history from disk. A dry run only reports where the history is still stored.</summary>
    public Task<PurgeResponse> PurgeAsync(PurgeRequest request, CancellationToken token)
    {
        if (request.DryRun)
            return _runner.ReadAsync((invoker, options) => new History.HistoryClient(invoker).PurgeAsync(request, options), token);
        return _runner.WriteAsync((invoker, options) => new History.HistoryClient(invoker).PurgeAsync(request, options), token);
    }

    /// <summary>
    /// Gets one page of a table's revisions, newest first. To get the next page, set the request's <c>ReportedPrevious</c> to
    /// <see cref="TableLogResponse.NextBefore"/>, which is 0 on the last page.
    /// </summary>
    public Task<TableLogResponse> LogAsync(TableLogRequest request, CancellationToken token) =>
        _runner.ReadAsync((invoker, options) => new History.HistoryClient(invoker).LogAsync(request, options), token);

    /// <summary>Lists a key's changes in pages, oldest first, as far back as the table's changelog reaches.</summary>
    public IAsyncEnumerable<KeyHistoryResponse> KeyAsync(KeyHistoryRequest request, CancellationToken token) =>
        _runner.StreamAsync((invoker, options) => new History.HistoryClient(invoker).Key(request, options), token);
}
