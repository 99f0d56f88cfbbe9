using System.Collections.Concurrent;
using Google.Protobuf;
using Grpc.Core;
using Microsoft.Extensions.Logging.Abstractions;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Sessions;
using Regatta.Protocol.V1;
using Regatta.Security;

namespace Regatta.Client;

/// <summary>Starts a call at one node; invoked again for each node that is tried.</summary>
internal delegate AsyncUnaryCall<TReply> UnaryCall<TReply>(CallInvoker invoker, CallOptions options);

/// <inheritdoc cref="UnaryCall{TReply}"/>
internal delegate AsyncServerStreamingCall<TReply> StreamingCall<TReply>(CallInvoker invoker, CallOptions options);

/// <summary>
/// Runs the client's gRPC calls with a deadline and failover. If a node is unavailable, a read is retried at the next endpoint; a write is
/// retried only if it certainly was not applied.
/// </summary>
/// <remarks>
/// Every failure is a <see cref="RegattaException"/>. Cancellation by the caller is an <see cref="OperationCanceledException"/>; for a
/// write, its inner <see cref="RegattaException"/> says that the write may have been applied.
/// </remarks>
internal sealed partial class CallRunner(ClientOptions options) : IDisposable
{
    private readonly ChannelSet _endpoints = new(
        [.. options.Endpoints.Select(endpoint => endpoint.Url(options.Certificates is not null))], new ChannelSettings
        {
            ConnectTimeout = ConnectTimeout(options),
            PingDelay = TimeSpan.FromSeconds(30),
            PingTimeout = TimeSpan.FromSeconds(10),
            MaxReceiveBytes = options.MaxReceiveBytes,
            Clock = options.Clock,
            OpenChannel = options.OpenChannel,
            Certificates = options.Certificates is { } files
                ? new CertificateStore(files, options.Clock, NullLogger.Instance)
                : CertificateStore.OfSystem,
        });

    private readonly Metadata? _fixed = Fixed(options);

    // Each table gets its own session, because a session token has room for only a limited number of tables. This is safe because revisions
    // are never compared across tables.
    private readonly ConcurrentDictionary<ByteString, Session> _sessions = new();

    public TimeProvider Clock => options.Clock;

    // A race can create two instances, which costs at most one extra review.
    private EndpointReviews Reviews => field ??= new(_endpoints, () => Headers(seen: null), options.Clock);

    /// <summary>Returns the session for a table's KV calls, or null if sessions are turned off.</summary>
    public Session? SessionOf(ByteString table) => options.Session switch
    {
        null => _sessions.GetOrAdd(table, static _ => Session.Begin()),
        { } session when session == Session.None => null,
        { } session => session,
    };

    public Task<TReply> ReadAsync<TReply>(UnaryCall<TReply> call, CancellationToken token) => ReadAsync(session: null, call, token);

    public Task<TReply> ReadAsync<TReply>(Session? session, UnaryCall<TReply> call, CancellationToken token) =>
        UnaryAsync(call, session, isWrite: false, options.Timeout, token);

    /// <summary>Reads keys in the table's session. If the answer is stale, looks for a better endpoint.</summary>
    public Task<TReply> ReadKeysAsync<TReply>(ByteString table, UnaryCall<TReply> call, CancellationToken token) =>
        UnaryAsync(call, SessionOf(table), isWrite: false, options.Timeout, token, table);

    /// <summary>
    /// Runs a read with a shorter timeout than usual. If the node does not answer in time, later calls use the next endpoint.
    /// </summary>
    public Task<TReply> ReadAsync<TReply>(TimeSpan limit, UnaryCall<TReply> call, CancellationToken token) =>
        UnaryAsync(call, session: null, isWrite: false, limit < options.Timeout ? limit : options.Timeout, token);

    /// <summary>Runs a call without a timeout. The call must be safe to retry.</summary>
    public Task<TReply> WaitAsync<TReply>(UnaryCall<TReply> call, CancellationToken token) =>
        UnaryAsync(call, session: null, isWrite: false, timeout: null, token);

    /// <summary>
    /// Runs a call that waits for a change of the table, and must be safe to retry. It starts again elsewhere if its node falls behind.
    /// </summary>
    public async Task<TReply> WaitAsync<TReply>(ByteString table, UnaryCall<TReply> call, CancellationToken token)
    {
        while (true)
        {
            await using ReviewedCall reviewed = new(Reviews, _endpoints.Current, table, token);
            try
            {
                return await WaitAsync(call, reviewed.Token);
            }
            catch (OperationCanceledException) when (reviewed.Token.IsCancellationRequested && !token.IsCancellationRequested)
            {
                // Another endpoint is better.
            }
        }
    }

    public Task<TReply> WriteAsync<TReply>(UnaryCall<TReply> call, CancellationToken token) => WriteAsync(session: null, call, token);

    public Task<TReply> WriteAsync<TReply>(Session? session, UnaryCall<TReply> call, CancellationToken token) =>
        UnaryAsync(call, session, isWrite: true, options.Timeout, token);

    public int EndpointCount => _endpoints.Count;

    /// <summary>Opens a bidirectional stream to the current endpoint.</summary>
    public DuplexCall<TRequest, TReply> Duplex<TRequest, TReply>(
        Func<CallInvoker, CallOptions, AsyncDuplexStreamingCall<TRequest, TReply>> call, bool isWrite, CancellationToken token)
        where TReply : class
    {
        Attempt attempt = new(_endpoints.Current, Session: null, Sent: null, Observed: null);
        CallOptions settings = new(Headers(seen: null), cancellationToken: token);
        return new DuplexCall<TRequest, TReply>(call(attempt.Invoker, settings), isWrite, (e, mayHaveWritten, cancelled) =>
        {
            if (e.StatusCode == StatusCode.Cancelled && cancelled.IsCancellationRequested)
                return new OperationCanceledException(e.Message, mayHaveWritten ? FailureOf(attempt, e, isWrite: true) : e, cancelled);
            // If this node has damaged files, another one may have good ones.
            if (Failure.IsUnavailable(e) || (e.StatusCode == StatusCode.DataLoss && !mayHaveWritten))
                Leave(attempt, e);
            return FailureOf(attempt, e, mayHaveWritten);
        });
    }

    /// <summary>Runs a watch that fails over to other endpoints; see <see cref="WatchRunner"/>.</summary>
    public IAsyncEnumerable<WatchResponse> WatchAsync(CreateWatch request, CancellationToken token) =>
        new WatchRunner(_endpoints, Reviews, options, SessionOf(request.Table), () => Headers(seen: null), request).RunAsync(token);

    public void Dispose() => _endpoints.Dispose();

    internal static bool MayMoveOn(RpcException e, bool isWrite) =>
        BrokenCall.NeverSent(e) || (Failure.IsUnavailable(e) && (!isWrite || WriteOutcomes.Of(e) == WriteOutcome.NotApplied));

    private Task<TReply> UnaryAsync<TReply>(
        UnaryCall<TReply> call, Session? session, bool isWrite, TimeSpan? timeout, CancellationToken token, ByteString? readTable = null)
    {
        CallTelemetry? observed = CallTelemetry.Begin();
        Task<TReply> running = SendAsync(call, session, isWrite, timeout, readTable, observed, token);
        return observed?.EndAsync(running) ?? running;
    }

    private async Task<TReply> SendAsync<TReply>(
        UnaryCall<TReply> call, Session? session, bool isWrite, TimeSpan? timeout, ByteString? readTable, CallTelemetry? observed,
        CancellationToken token)
    {
        DateTime? deadline = (options.Clock.GetUtcNow() + timeout)?.UtcDateTime;
        for (int failures = 0; ;)
        {
            Attempt attempt = new(_endpoints.Current, session, session?.Token, observed);
            string? sentToken = options.TokenSource?.Invoke();
            try
            {
                using AsyncUnaryCall<TReply> running = call(attempt.Invoker, new CallOptions(Headers(attempt.Sent), deadline, token));
                TReply reply = await running;
                // A call with a short timeout takes the stale answer, because a second attempt might not finish.
                bool hasTime = timeout > EndpointChoice.Margin;
                if (readTable is not null && await Reviews.AfterReadAsync(attempt.Node, readTable, running.GetTrailers(), hasTime, token))
                    continue;
                Note(attempt, running.GetTrailers());
                return reply;
            }
            catch (RpcException e) when (e.StatusCode == StatusCode.Cancelled && token.IsCancellationRequested)
            {
                throw new OperationCanceledException(e.Message, isWrite ? FailureOf(attempt, e, isWrite) : e, token);
            }
            catch (RpcException e) when (e.StatusCode == StatusCode.Unauthenticated && options.TokenSource?.Invoke() != sentToken)
            {
                // The bearer token expired while the call was waiting, for example for a lock. Retry with the renewed token.
            }
            catch (RpcException e) when (MayMoveOn(e, isWrite))
            {
                Leave(attempt, e);
                if (++failures >= _endpoints.Count)
                    throw FailureOf(attempt, e, isWrite);
            }
            catch (RpcException e)
            {
                // A node that lacks a table catches up before it refuses a write, so only a denial can be out of date.
                bool mayRepeat = !isWrite || (e.StatusCode is StatusCode.Unauthenticated or StatusCode.PermissionDenied
                    && !BrokenCall.Broke(e) && WriteOutcomes.Of(e) != WriteOutcome.Applied);
                if (mayRepeat && failures + 1 < _endpoints.Count && await Reviews.AfterRefusalAsync(attempt.Node, e, token))
                {
                    failures++;
                    continue;
                }

                // If the endpoint timed out or is unavailable, send future calls to another one. This call does not fail over.
                if (e.StatusCode == StatusCode.DeadlineExceeded || Failure.IsUnavailable(e))
                    Leave(attempt, e);
                NoteFailure(attempt, e);
                if (!RestartsSession(attempt, e))
                    throw FailureOf(attempt, e, isWrite);
            }
        }
    }

    // Limits the connect timeout to a fraction of the call's timeout, so that there is time to try other nodes if one does not respond.
    private static TimeSpan ConnectTimeout(ClientOptions options)
    {
        TimeSpan share = options.Timeout / (options.Endpoints.Count + 1);
        return share < options.ConnectTimeout ? share : options.ConnectTimeout;
    }

    private static Metadata? Fixed(ClientOptions options)
    {
        Metadata headers = [];
        if (options is { Token.Length: > 0, TokenSource: null })
            headers.Add("authorization", "Bearer " + options.Token);
        if (options.ForwardReads)
            headers.Add("regatta-forward", "true");
        if (options.WriteMessage.Length > 0)
            headers.Add("regatta-message", Uri.EscapeDataString(options.WriteMessage));
        if (options.Application.Length > 0)
            headers.Add("regatta-application", Uri.EscapeDataString(options.Application));
        if (options.SiteId is { } site)
            headers.Add("regatta-expected-site", site.ToBase64());
        return headers.Count > 0 ? headers : null;
    }

    private Metadata? Headers(string? seen)
    {
        if (seen is null && options.TokenSource is null)
            return _fixed;
        Metadata headers = [.. _fixed ?? []];
        if (seen is not null)
            headers.Add(SessionToken.MetadataName, seen);
        if (options.TokenSource is { } source)
            headers.Add("authorization", "Bearer " + source());
        return headers;
    }

    private static bool RefusesSession(in Attempt attempt, RpcException e) =>
        attempt.Session is not null && e.StatusCode == StatusCode.FailedPrecondition
        && e.Trailers.GetValue(SessionToken.MetadataName) is { } token && token != attempt.Sent;

    private void NoteFailure(in Attempt attempt, RpcException e)
    {
        if (attempt.Session is { Refused: { } refused } && RefusesSession(attempt, e))
            refused();
        else
            Note(attempt, e.Trailers);
    }

    private void Note(in Attempt attempt, Metadata trailers)
    {
        if (attempt.Session is { } session && trailers.GetValue(SessionToken.MetadataName) is { } token)
            session.Take(token, attempt.Sent);
        if ((options.Answered is not null || ClientTelemetry.Staleness.Enabled) && Provenance.Of(trailers) is { } provenance)
        {
            options.Answered?.Invoke(provenance);
            if (provenance.Staleness is { } age)
                ClientTelemetry.Staleness.Record(age.TotalSeconds, new KeyValuePair<string, object?>("regatta.site", provenance.Site));
        }
    }

    /// <summary>
    /// Returns true if the call should be retried because its session has been reset. This happens when a table has lost revisions that the
    /// session has seen: the node rejects the call without executing it, and returns a new session token.
    /// </summary>
    /// <remarks>
    /// This applies only to sessions that the client created automatically. If the application supplied the session, the call fails, so
    /// that the application learns that the session's guarantees no longer hold.
    /// </remarks>
    private bool RestartsSession(in Attempt attempt, RpcException refused)
    {
        bool restarts = options.Session is null && RefusesSession(attempt, refused);
        if (restarts)
            options.SessionRestarted?.Invoke(refused.Status.Detail);
        return restarts;
    }

    private void Leave(in Attempt attempt, RpcException why)
    {
        _endpoints.Leave(attempt.Node);
        ClientTelemetry.CountFailover(attempt.Node, why);
        attempt.Observed?.NoteFailover(attempt.Node, why);
    }

    private RegattaException FailureOf(in Attempt attempt, RpcException e, bool isWrite) =>
        Failure.Of(e, options.Endpoints[attempt.Node.Index], isWrite);

    /// <summary>One attempt of a call, sent to one node.</summary>
    /// <param name="Sent">The session token (the revisions seen so far) sent with this attempt; null if there is none.</param>
    /// <param name="Observed">Records the call's trace span and duration; null if no telemetry listener is attached.</param>
    private readonly record struct Attempt(ChannelRoute Node, Session? Session, string? Sent, CallTelemetry? Observed)
    {
        public CallInvoker Invoker => Observed?.Through(Node) ?? Node.Invoker;
    }
}
