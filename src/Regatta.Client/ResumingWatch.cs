using System.Runtime.CompilerServices;
using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Sessions;
using Regatta.Protocol.V1;
using Regatta.Security.Connections;

namespace Regatta.Client;

/// <summary>
/// Runs one watch with failover. If the stream breaks or its node falls behind, the watch continues at another endpoint where it left off.
/// Not thread-safe.
/// </summary>
internal sealed class ResumingWatch(
    ChannelSet endpoints, EndpointHealthChecker healthChecker, ClientOptions options, Session? session, Func<Metadata?> getHeaders,
    CreateWatch request)
{
    private const int HistoryIdBytes = 16;

    private readonly Backoff _reconnectBackoff = new(TimeSpan.FromMilliseconds(100), TimeSpan.FromSeconds(1), Random.Shared);
    private readonly EndpointRound _startRound = new(endpoints.Count, options.Timeout, options.Clock);

    // The request to send on reconnect. Its start revision advances as messages arrive. We always ask for progress messages, because a
    // watch on idle keys could otherwise resume at a compacted revision. The watch ID is arbitrary, as each stream has only one watch.
    private readonly CreateWatch _resumeRequest = new(request) { WatchId = 1, Progress = true };
    // The latest opaque position, if the caller began with one. It then replaces the parts in _resumeRequest.
    private string _position = request.Position;

    // The epoch for which the session has been checked.
    private long _sessionEpoch;

    // The node's confirmation that it created the watch, from the most recent connection. Null until the watch has started.
    private WatchResponse? _lastCreatedResponse;
    private string? _sentSessionToken;
    private int _unknownHistoryCount;

    // The revision after which the watch began.
    private long _watchedAfter;
    private CancellationToken _failoverCancellation;

    private bool HasStarted => _lastCreatedResponse is not null;

    /// <summary>Streams the watch's messages until cancelled, reconnecting as needed.</summary>
    /// <param name="progressRequests">Each signal asks the node for a progress notification now.</param>
    /// <exception cref="RegattaException">
    /// The watch was refused, the revisions that it needs have been compacted, or no endpoint could be reached to start it. Or it has seen
    /// a forced promotion that no reachable site knows of.
    /// </exception>
    public async IAsyncEnumerable<WatchResponse> RunAsync(AsyncSignal? progressRequests, [EnumeratorCancellation] CancellationToken token)
    {
        ClientTelemetry.AddActiveWatches(1);
        try
        {
            while (true)
            {
                ChannelRoute route = endpoints.Current;
                _sentSessionToken = options.TokenSource?.Invoke();
                await using (WaitingCallFailoverMonitor monitor = new(healthChecker, route, request.Table, token))
                {
                    _failoverCancellation = monitor.CallCancellation;
                    using AsyncDuplexStreamingCall<WatchRequest, WatchResponse> call =
                        new KV.KVClient(route.Invoker).Watch(new CallOptions(getHeaders(), cancellationToken: _failoverCancellation));
                    await WatchRequestWriter.WriteAsync(call.RequestStream, new WatchRequest { Create = GetResumeRequest() }, token)
                        .ConfigureAwait(false);
                    await using WatchRequestWriter? progressWriter =
                        progressRequests is null ? null : new(call.RequestStream, _resumeRequest.WatchId, progressRequests);
                    while (await ReadNextAsync(call, route, token).ConfigureAwait(false) is { } message)
                    {
                        if (!message.Created && (long)message.Header.Epoch > _sessionEpoch)
                            await MoveSessionToEpochAsync((long)message.Header.Epoch, route, token).ConfigureAwait(false);
                        RecordProgress(message);
                        if (message.Events.Count > 0 || (request.Progress && !message.Created))
                            yield return message;
                    }
                }

                await Task.Delay(_reconnectBackoff.Next(), options.Clock, token).ConfigureAwait(false);
            }
        }
        finally
        {
            ClientTelemetry.AddActiveWatches(-1);
        }
    }

    private CreateWatch GetResumeRequest() =>
        _position.Length == 0 ? _resumeRequest : new(request) { WatchId = _resumeRequest.WatchId, Progress = true, Position = _position };

    /// <summary>
    /// Lets the node judge a session from before a forced promotion. Once the watch has advanced the session, a node could only tell that
    /// the promotion lies between its revisions, and would refuse it even if nothing was lost.
    /// </summary>
    private async Task MoveSessionToEpochAsync(long epoch, ChannelRoute route, CancellationToken token)
    {
        _sessionEpoch = epoch;
        if (session?.Find(request.Table) is not { } seen || seen.Epoch >= epoch)
            return;
        Metadata headers = [.. getHeaders() ?? [], SessionToken.Empty.With(request.Table.Span, seen).Entry];
        CallOptions call = new(headers, (options.Clock.GetUtcNow() + options.Timeout).UtcDateTime, token);
        RangeRequest read = new() { Table = request.Table, Key = request.Key, KeysOnly = true };
        try
        {
            ResponseHeader header = (await new KV.KVClient(route.Invoker).RangeAsync(read, call).ConfigureAwait(false)).Header;
            session.AdvanceFrom(request.Table, seen, seen with { Revision = (long)header.Revision, Epoch = (long)header.Epoch });
        }
        catch (RpcException)
        {
            // The session's next call is refused, which tells the application.
        }
    }

    /// <returns>The next message, or null if the stream has ended and the watch must reconnect.</returns>
    private Task<WatchResponse?> ReadNextAsync(
        AsyncDuplexStreamingCall<WatchRequest, WatchResponse> call, ChannelRoute route, CancellationToken token) => RunWithFailoverAsync(
            async () =>
            {
                if (!await call.ResponseStream.MoveNext(token).ConfigureAwait(false))
                    return null;
                WatchResponse message = call.ResponseStream.Current;
                // A node of 1.0.0-rc.3 ignores the position, and would skip changes.
                if (message is { Created: true, Position: "" } && _position.Length > 0)
                    throw new RpcException(new Status(StatusCode.Unavailable, "the node cannot resume at a position until it is upgraded"));
                if (message.End is not { } end)
                    return message;
                Status status = new(GetStatusCode(end), end.Reason);
                Dictionary<string, string> metadata = [];
                if (end.ErrorReason == ErrorReasons.TableNotFound)
                    metadata[ErrorDetails.TableKey] = request.Table.ToStringUtf8();
                throw new RpcException(status, [ErrorDetails.Trailer(status, end.ErrorReason, metadata)]);
            },
            route,
            token);

    /// <summary>
    /// Returns the status code for a watch that the node has ended. If the watch was running before, ResourceExhausted becomes Unavailable,
    /// so that the client retries. Otherwise a watch would end just because it failed over to a node that is at its watch limit.
    /// </summary>
    private StatusCode GetStatusCode(WatchEnd end) =>
        HasStarted && end.Code == (int)StatusCode.ResourceExhausted ? StatusCode.Unavailable : (StatusCode)end.Code;

    private async Task<T?> RunWithFailoverAsync<T>(Func<Task<T?>> step, ChannelRoute route, CancellationToken token)
    {
        try
        {
            return await step().ConfigureAwait(false);
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.Cancelled && token.IsCancellationRequested)
        {
            throw new OperationCanceledException(e.Message, e, token);
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.Cancelled && _failoverCancellation.IsCancellationRequested)
        {
            return default;
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.Unauthenticated && options.TokenSource?.Invoke() != _sentSessionToken)
        {
            // The stream's auth token has expired, so reconnect with the newer one.
            return default;
        }
        catch (RpcException e)
        {
            if (FailoverCallRunner.CanFailOver(e, isWrite: false) && await MayTryAgainAsync(e, token).ConfigureAwait(false))
            {
                endpoints.Leave(route);
                ClientTelemetry.RecordFailover(route, e);
                return default;
            }

            if (await healthChecker.CheckAfterErrorAsync(route, e, token).ConfigureAwait(false))
                return default;
            throw RpcErrors.ToException(e, options.Endpoints[route.Index], isWrite: false);
        }
    }

    /// <summary>
    /// Counts the failure. A watch that has started waits for its nodes to return. But once all endpoints have had their turn, it does not
    /// wait for a history that only an operator can settle.
    /// </summary>
    private async Task<bool> MayTryAgainAsync(RpcException failure, CancellationToken token)
    {
        if (!HasStarted)
            return await _startRound.TryAdvanceAsync(failure, token).ConfigureAwait(false);
        return ErrorDetails.Of(failure).Reason != ErrorReasons.UnknownHistory || ++_unknownHistoryCount <= endpoints.Count;
    }

    private void RecordProgress(WatchResponse message)
    {
        _reconnectBackoff.Reset();
        _unknownHistoryCount = 0;
        ulong revision = message.Header.Revision;
        if (!HasStarted)
            _watchedAfter = (long)revision;
        if (message.Created)
            _lastCreatedResponse = message;
        if (_position.Length > 0 && message.Position.Length > 0)
            _position = message.Position;
        // Save the table's identity (history ID and incarnation), so that a reconnect can detect that the table was recreated. Skip this
        // until the node has reached the start revision, because a lagging node might still have an older table of the same name.
        // A progress notification never names a revision that the node lacks.
        bool hasReachedStart = message.Created
            ? request.StartRevision == 0 || !message.ChainHash.IsEmpty
            : revision + 1 >= request.StartRevision;
        if (hasReachedStart)
        {
            (_resumeRequest.HistoryId, _resumeRequest.Incarnation) = (_lastCreatedResponse!.HistoryId, _lastCreatedResponse.Incarnation);
            _resumeRequest.Epoch = message.Header.Epoch;
        }

        if (message.Created)
        {
            if (_resumeRequest.StartRevision == 0)
                _resumeRequest.StartRevision = revision + 1;
            if (_resumeRequest.ChainHash.IsEmpty)
                _resumeRequest.ChainHash = message.ChainHash;
        }
        else if (message.More)
        {
            bool isSameRevision = revision == _resumeRequest.StartRevision;
            ulong deliveredCount = isSameRevision ? _resumeRequest.SkipEvents : 0;
            if (!isSameRevision)
                _resumeRequest.ChainHash = message.ChainHash;
            _resumeRequest.StartRevision = revision;
            _resumeRequest.SkipEvents = deliveredCount + (ulong)message.Events.Count(change => change.Kv.ModRevision == (long)revision);
        }
        else if (revision >= _resumeRequest.StartRevision)
        {
            (_resumeRequest.StartRevision, _resumeRequest.SkipEvents, _resumeRequest.ChainHash) = (revision + 1, 0, message.ChainHash);
        }

        if (!message.Created && revision >= request.StartRevision)
            AdvanceSession((long)revision);
    }

    /// <summary>Makes later reads at any node see the changes that the watch has delivered.</summary>
    private void AdvanceSession(long revision)
    {
        if (_resumeRequest.HistoryId.Length != HistoryIdBytes)
            return;
        Guid history = new(_resumeRequest.HistoryId.Span, bigEndian: true);
        SeenTable seen = new(history, (long)_resumeRequest.Incarnation, revision) { Epoch = (long)_resumeRequest.Epoch };
        session?.Advance(request.Table, seen, _watchedAfter);
    }
}
