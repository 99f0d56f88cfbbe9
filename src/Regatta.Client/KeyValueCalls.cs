using Google.Protobuf;
using Grpc.Core;
using Regatta.Protocol.Mvcc;
using Regatta.Protocol.Sessions;
using Regatta.Protocol.V1;

namespace Regatta.Client;

/// <summary>
/// Client for the KV service: ranges, puts, deletes, transactions and watches. All calls throw <see cref="RegattaException"/>, or
/// <see cref="OperationCanceledException"/> when the caller cancels.
/// </summary>
public sealed class KeyValueCalls
{
    private readonly FailoverCallRunner _runner;

    internal KeyValueCalls(FailoverCallRunner runner) => _runner = runner;

    /// <summary>Reads one key, or the first page of a range.</summary>
    public Task<RangeResponse> RangeAsync(RangeRequest request, CancellationToken token) =>
        _runner.ReadKeysAsync(request.Table, (invoker, options) => new KV.KVClient(invoker).RangeAsync(request, options), token);

    /// <summary>
    /// Reads a whole range in pages, all at the same revision. Even an empty range yields one page, which carries the response header.
    /// </summary>
    public IAsyncEnumerable<RangeResponse> IterateAsync(RangeRequest request, CancellationToken token) =>
        _runner.StreamAsync(request.Table, (invoker, options) => new KV.KVClient(invoker).IterateRange(request, options), token);

    public Task<PutResponse> PutAsync(PutRequest request, CancellationToken token) =>
        _runner.WriteAsync(
            _runner.GetSession(request.Table), (invoker, options) => new KV.KVClient(invoker).PutAsync(request, options), token);

    public Task<DeleteRangeResponse> DeleteRangeAsync(DeleteRangeRequest request, CancellationToken token) =>
        _runner.WriteAsync(
            _runner.GetSession(request.Table), (invoker, options) => new KV.KVClient(invoker).DeleteRangeAsync(request, options), token);

    /// <summary>
    /// Streams each change to the keys exactly once and in order, even across a failover to another endpoint. Runs until cancelled. A
    /// message holds the events of one or more revisions, or part of one revision. If progress messages are requested, a message without
    /// events reports the revision up to which all changes were delivered.
    /// </summary>
    public IAsyncEnumerable<WatchResponse> WatchAsync(CreateWatch request, CancellationToken token) =>
        WatchAsync(request, progressRequests: null, token);

    /// <summary>Executes a transaction. If it is read-only, it is retried on another node like any other read.</summary>
    public Task<TxnResponse> TxnAsync(TxnRequest request, CancellationToken token)
    {
        UnaryCall<TxnResponse> call = (invoker, options) => new KV.KVClient(invoker).TxnAsync(request, options);
        if (request.Success.Concat(request.Failure).All(operation => operation.RequestCase == RequestOp.RequestOneofCase.RequestRange))
            return _runner.ReadKeysAsync(request.Table, call, token);
        return _runner.WriteAsync(_runner.GetSession(request.Table), call, token);
    }

    /// <param name="progressRequests">Each signal asks the node for a progress notification now.</param>
    internal IAsyncEnumerable<WatchResponse> WatchAsync(CreateWatch request, AsyncSignal? progressRequests, CancellationToken token) =>
        _runner.WatchAsync(request, _runner.GetSession(request.Table), progressRequests, token);

    internal IAsyncEnumerable<WatchResponse> WatchWithoutSessionAsync(CreateWatch request, CancellationToken token) =>
        _runner.WatchAsync(request, session: null, progressRequests: null, token);

    /// <returns>The response, and an upper bound on its staleness if the node knows one.</returns>
    internal async Task<(RangeResponse Response, TimeSpan? Staleness)> RangeWithStalenessAsync(
        RangeRequest request, CancellationToken token)
    {
        AsyncUnaryCall<RangeResponse>? lastAttempt = null;
        RangeResponse response = await _runner.ReadKeysAsync(
            request.Table, (invoker, options) => lastAttempt = new KV.KVClient(invoker).RangeAsync(request, options), token)
            .ConfigureAwait(false);
        return (response, Provenance.FromTrailers(lastAttempt!.GetTrailers())?.Staleness);
    }

    internal SeenTable? FindSeenTable(ByteString table) => _runner.GetSession(table)?.Find(table);

    /// <param name="session">Used instead of the client's session. Null for none.</param>
    internal Task<RangeResponse> RangeInSessionAsync(RangeRequest request, Session? session, CancellationToken token) =>
        _runner.ReadAsync(session, (invoker, options) => new KV.KVClient(invoker).RangeAsync(request, options), token);
}
