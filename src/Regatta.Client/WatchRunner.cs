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
internal sealed class WatchRunner(
    ChannelSet endpoints, EndpointReviews reviews, ClientOptions options, Session? session, Func<Metadata?> headers, CreateWatch request)
{
    private const int HistoryIdBytes = 16;

    private readonly Backoff _backoff = new(TimeSpan.FromMilliseconds(100), TimeSpan.FromSeconds(1), Random.Shared);

    // The request to send on reconnect. Its start revision advances as messages arrive. We always ask for progress messages, because a
    // watch on idle keys could otherwise resume at a compacted revision. The watch ID is arbitrary, as each stream has only one watch.
    private readonly CreateWatch _position = new(request) { WatchId = 1, Progress = true };
    // The node's confirmation that it created the watch, from the most recent connection. Null until the watch has started.
    private WatchResponse? _created;
    private string? _sentToken;
    private int _failures;
    private CancellationToken _leaving;

    private bool HasBegun => _created is not null;

    /// <summary>Streams the watch's messages until cancelled, reconnecting as needed.</summary>
    /// <exception cref="RegattaException">
    /// The watch was refused, the revisions that it needs have been compacted, or no endpoint could be reached to start it.
    /// </exception>
    public async IAsyncEnumerable<WatchResponse> RunAsync([EnumeratorCancellation] CancellationToken token)
    {
        ClientTelemetry.CountWatch(1);
        try
        {
            while (true)
            {
                ChannelRoute route = endpoints.Current;
                _sentToken = options.TokenSource?.Invoke();
                await using (ReviewedCall reviewed = new(reviews, route, request.Table, token))
                {
                    _leaving = reviewed.Token;
                    using AsyncDuplexStreamingCall<WatchRequest, WatchResponse> call =
                        new KV.KVClient(route.Invoker).Watch(new CallOptions(headers(), cancellationToken: _leaving));
                    await OpenAsync(call, token);
                    while (await NextAsync(call, route, token) is { } message)
                    {
                        Note(message);
                        if (message.Events.Count > 0 || (request.Progress && !message.Created))
                            yield return message;
                    }
                }

                await Task.Delay(_backoff.Next(), options.Clock, token);
            }
        }
        finally
        {
            ClientTelemetry.CountWatch(-1);
        }
    }

    private async Task OpenAsync(AsyncDuplexStreamingCall<WatchRequest, WatchResponse> call, CancellationToken token)
    {
        try
        {
            await call.RequestStream.WriteAsync(new WatchRequest { Create = _position }, token);
        }
        catch (Exception e) when (e is RpcException or IOException or HttpRequestException or InvalidOperationException)
        {
            // Ignore the failure to send, because the next read reports the real cause: the call was refused, or the connection closed.
            // gRPC does not always wrap these errors in an RpcException.
        }
    }

    /// <returns>The next message, or null if the stream has ended and the watch must reconnect.</returns>
    private Task<WatchResponse?> NextAsync(
        AsyncDuplexStreamingCall<WatchRequest, WatchResponse> call, ChannelRoute route, CancellationToken token) => TryAsync(
            async () =>
            {
                if (!await call.ResponseStream.MoveNext(token))
                    return null;
                WatchResponse message = call.ResponseStream.Current;
                if (message.End is not { } end)
                    return message;
                Status status = new(CodeOf(end), end.Reason);
                throw new RpcException(status, [ErrorDetails.Trailer(status, end.ErrorReason)]);
            },
            route,
            token);

    /// <summary>
    /// Returns the status code for a watch that the node has ended. If the watch was running before, ResourceExhausted becomes Unavailable,
    /// so that the client retries. Otherwise a watch would end just because it failed over to a node that is at its watch limit.
    /// </summary>
    private StatusCode CodeOf(WatchEnd end) =>
        HasBegun && end.Code == (int)StatusCode.ResourceExhausted ? StatusCode.Unavailable : (StatusCode)end.Code;

    private async Task<T?> TryAsync<T>(Func<Task<T?>> step, ChannelRoute route, CancellationToken token)
    {
        try
        {
            return await step();
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.Cancelled && token.IsCancellationRequested)
        {
            throw new OperationCanceledException(e.Message, e, token);
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.Cancelled && _leaving.IsCancellationRequested)
        {
            return default;
        }
        catch (RpcException e) when (CallRunner.MayMoveOn(e, isWrite: false) && (HasBegun || ++_failures < endpoints.Count))
        {
            endpoints.Leave(route);
            ClientTelemetry.CountFailover(route, e);
            return default;
        }
        catch (RpcException e) when (e.StatusCode == StatusCode.Unauthenticated && options.TokenSource?.Invoke() != _sentToken)
        {
            // The stream's auth token has expired, so reconnect with the newer one.
            return default;
        }
        catch (RpcException e)
        {
            if (await reviews.AfterRefusalAsync(route, e, token))
                return default;
            throw Failure.Of(e, options.Endpoints[route.Index], isWrite: false);
        }
    }

    private void Note(WatchResponse message)
    {
        _backoff.Reset();
        ulong revision = message.Header.Revision;
        if (message.Created)
            _created = message;
        // Save the table's identity (history ID and incarnation), so that a reconnect can detect that the table was recreated. Skip this
        // until the node has reached the start revision, because a lagging node might still have an older table of the same name.
        if (message.Created ? request.StartRevision == 0 || !message.ChainHash.IsEmpty : revision >= request.StartRevision)
            (_position.HistoryId, _position.Incarnation) = (_created!.HistoryId, _created.Incarnation);

        if (message.Created)
        {
            if (_position.StartRevision == 0)
                _position.StartRevision = revision + 1;
            if (_position.ChainHash.IsEmpty)
                _position.ChainHash = message.ChainHash;
        }
        else if (message.More)
        {
            bool isAsBefore = revision == _position.StartRevision;
            ulong before = isAsBefore ? _position.SkipEvents : 0;
            if (!isAsBefore)
                _position.ChainHash = message.ChainHash;
            _position.StartRevision = revision;
            _position.SkipEvents = before + (ulong)message.Events.Count(change => change.Kv.ModRevision == (long)revision);
        }
        else if (revision >= _position.StartRevision)
        {
            (_position.StartRevision, _position.SkipEvents, _position.ChainHash) = (revision + 1, 0, message.ChainHash);
        }

        // Advance the session, so that later reads at any node see the changes that the watch delivered. Skip messages from before the
        // watch's start revision: a watch can start in the future, so they might name a revision that the table has not reached.
        if (!message.Created && revision >= request.StartRevision && _position.HistoryId.Length == HistoryIdBytes)
            session?.Take(request.Table, new SeenTable(
                new Guid(_position.HistoryId.Span, bigEndian: true), (long)_position.Incarnation, (long)revision));
    }
}
