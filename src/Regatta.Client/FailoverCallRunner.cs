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
internal sealed partial class FailoverCallRunner(ClientOptions options) : IDisposable
{
    private readonly ChannelSet _channels = new(
        [.. options.Endpoints.Select(endpoint => endpoint.ToUri(options.Certificates is not null))], new ChannelSettings
        {
            ConnectTimeout = GetConnectTimeout(options),
            PingDelay = TimeSpan.FromSeconds(30),
            PingTimeout = TimeSpan.FromSeconds(10),
            ReplacesSilentConnections = true,
            MaxReceiveBytes = options.MaxReceiveBytes,
            Clock = options.Clock,
            OpenChannel = options.OpenChannel,
            Resolver = options.Resolver,
            Certificates = options.Certificates is { } files
                ? new CertificateStore(files, options.Clock, NullLogger.Instance)
                : CertificateStore.OfSystem,
        });

    private readonly Metadata? _staticHeaders = CreateStaticHeaders(options);

    // Each table gets its own session, because a session token has room for only a limited number of tables. This is safe because revisions
    // are never compared across tables.
    private readonly ConcurrentDictionary<ByteString, Session> _sessionsByTable = new();

    private volatile bool _isDisposed;

    public TimeProvider Clock => options.Clock;

    // A race can create two instances, which costs at most one extra review.
    private EndpointHealthChecker HealthChecker => field ??= new(_channels, GetSession, GetHeaders, options.Clock);

    /// <summary>Returns the session for a table's KV calls, or null if sessions are turned off.</summary>
    public Session? GetSession(ByteString table) => options.Session switch
    {
        null => _sessionsByTable.GetOrAdd(table, static _ => Session.Begin()),
        { } session when session == Session.None => null,
        { } session => session,
    };

    public Task<TReply> ReadAsync<TReply>(UnaryCall<TReply> call, CancellationToken token) => ReadAsync(session: null, call, token);

    public Task<TReply> ReadAsync<TReply>(Session? session, UnaryCall<TReply> call, CancellationToken token) =>
        UnaryAsync(call, session, isWrite: false, options.Timeout, token);

    /// <summary>Reads keys in the table's session. If the answer is stale, looks for a better endpoint.</summary>
    public Task<TReply> ReadKeysAsync<TReply>(ByteString table, UnaryCall<TReply> call, CancellationToken token) =>
        UnaryAsync(call, GetSession(table), isWrite: false, options.Timeout, token, table);

    /// <summary>
    /// Runs a read with a shorter timeout than usual. If the node does not answer in time, later calls use the next endpoint.
    /// </summary>
    public Task<TReply> ReadAsync<TReply>(TimeSpan timeout, UnaryCall<TReply> call, CancellationToken token) =>
        UnaryAsync(call, session: null, isWrite: false, timeout < options.Timeout ? timeout : options.Timeout, token);

    /// <summary>Runs a call without a timeout. The call must be safe to retry.</summary>
    public Task<TReply> LongPollAsync<TReply>(UnaryCall<TReply> call, CancellationToken token) =>
        UnaryAsync(call, session: null, isWrite: false, timeout: null, token);

    /// <summary>
    /// Runs a call that waits for a change of the table, and must be safe to retry. It starts again elsewhere if its node falls behind.
    /// </summary>
    public async Task<TReply> LongPollAsync<TReply>(ByteString table, UnaryCall<TReply> call, CancellationToken token)
    {
        while (true)
        {
            await using WaitingCallFailoverMonitor monitor = new(HealthChecker, _channels.Current, table, token);
            try
            {
                return await LongPollAsync(call, monitor.CallCancellation).ConfigureAwait(false);
            }
            catch (OperationCanceledException) when (monitor.CallCancellation.IsCancellationRequested && !token.IsCancellationRequested)
            {
                // Another endpoint or connection is better.
            }
        }
    }

    public Task<TReply> WriteAsync<TReply>(UnaryCall<TReply> call, CancellationToken token) => WriteAsync(session: null, call, token);

    public Task<TReply> WriteAsync<TReply>(Session? session, UnaryCall<TReply> call, CancellationToken token) =>
        UnaryAsync(call, session, isWrite: true, options.Timeout, token);

    public EndpointRound BeginRound(TimeSpan? timeout = null) => new(_channels.Count, timeout ?? options.Timeout, Clock);

    /// <summary>Opens a bidirectional stream to the current endpoint.</summary>
    public DuplexCall<TRequest, TReply> OpenDuplex<TRequest, TReply>(
        Func<CallInvoker, CallOptions, AsyncDuplexStreamingCall<TRequest, TReply>> call, bool isWrite, CancellationToken token)
        where TReply : class
    {
        CallAttempt attempt = new(_channels.Current, Session: null, SentSessionToken: null, Telemetry: null);
        StreamTokenRenewer? renewer = StartRenewer(attempt.Node);
        try
        {
            CallOptions callOptions = new(GetStreamHeaders(sessionToken: null, renewer), cancellationToken: token);
            return new DuplexCall<TRequest, TReply>(call(attempt.Invoker, callOptions), renewer, isWrite, HandleError);
        }
        catch
        {
            renewer?.Dispose();
            throw;
        }

        Exception HandleError(RpcException e, bool mayHaveWritten, CancellationToken callToken)
        {
            if (e.StatusCode == StatusCode.Cancelled && callToken.IsCancellationRequested)
                return new OperationCanceledException(e.Message, mayHaveWritten ? ToException(attempt, e, isWrite: true) : e, callToken);
            // If this node has damaged files, another one may have good ones.
            if (RpcErrors.IsUnavailable(e) || (e.StatusCode == StatusCode.DataLoss && !mayHaveWritten))
                FailOver(attempt, e);
            return ToException(attempt, e, mayHaveWritten);
        }
    }

    /// <summary>Runs a watch that fails over to other endpoints; see <see cref="ResumingWatch"/>.</summary>
    public IAsyncEnumerable<WatchResponse> WatchAsync(
        CreateWatch request, Session? session, AsyncSignal? progressRequests, CancellationToken token) =>
        new ResumingWatch(_channels, HealthChecker, options, session, () => GetHeaders(sessionToken: null), request)
            .RunAsync(progressRequests, token);

    public void Dispose()
    {
        _isDisposed = true;
        _channels.Dispose();
    }

    internal static bool CanFailOver(RpcException e, bool isWrite) =>
        BrokenCall.NeverSent(e) || (RpcErrors.IsUnavailable(e) && (!isWrite || WriteOutcomes.Of(e) == WriteOutcome.NotApplied));

    private static UnaryCall<TReply> ToDryRun<TReply>(UnaryCall<TReply> call) =>
        (invoker, callOptions) => call(DryRunInterceptor.Wrap(invoker), callOptions);

    private Task<TReply> UnaryAsync<TReply>(
        UnaryCall<TReply> call, Session? session, bool isWrite, TimeSpan? timeout, CancellationToken token, ByteString? readTable = null)
    {
        if (_isDisposed)
            return Task.FromException<TReply>(new ObjectDisposedException(nameof(RegattaClient)));
        if (options.IsDryRun)
            (call, isWrite) = (ToDryRun(call), false);
        CallTelemetry? telemetry = CallTelemetry.Begin();
        Task<TReply> sendTask = SendAsync(call, session, isWrite, timeout, readTable, telemetry, token);
        return telemetry?.AwaitAndEndSpanAsync(sendTask) ?? sendTask;
    }

    private async Task<TReply> SendAsync<TReply>(
        UnaryCall<TReply> call, Session? session, bool isWrite, TimeSpan? timeout, ByteString? readTable, CallTelemetry? telemetry,
        CancellationToken token)
    {
        DateTime? deadline = (options.Clock.GetUtcNow() + timeout)?.UtcDateTime;
        EndpointRound round = BeginRound(timeout);
        while (true)
        {
            CallAttempt attempt = new(_channels.Current, session, session?.Token, telemetry);
            string? sentToken = options.TokenSource?.Invoke();
            try
            {
                using AsyncUnaryCall<TReply> rpc =
                    call(attempt.Invoker, new CallOptions(GetHeaders(attempt.SentSessionToken), deadline, token));
                TReply reply = await rpc.ConfigureAwait(false);
                // A call with a short timeout takes the stale answer, because a second attempt might not finish.
                bool hasTime = timeout > EndpointSelector.MinLagGainToSwitch;
                if (readTable is not null
                    && await HealthChecker.CheckAfterReadAsync(attempt.Node, readTable, rpc.GetTrailers(), hasTime, token)
                        .ConfigureAwait(false))
                    continue;
                RecordTrailers(attempt, rpc.GetTrailers());
                return reply;
            }
            catch (RpcException e) when (e.StatusCode == StatusCode.Cancelled && token.IsCancellationRequested)
            {
                throw new OperationCanceledException(e.Message, isWrite ? ToException(attempt, e, isWrite) : e, token);
            }
            catch (RpcException e) when (e.StatusCode == StatusCode.Unauthenticated && options.TokenSource?.Invoke() != sentToken)
            {
                // The bearer token expired while the call was waiting, for example for a lock. Retry with the renewed token.
            }
            catch (RpcException e) when (CanFailOver(e, isWrite))
            {
                FailOver(attempt, e);
                if (!await round.TryAdvanceAsync(e, token).ConfigureAwait(false))
                    throw ToException(attempt, round.ChooseError(e), isWrite);
            }
            catch (RpcException e)
            {
                // A node that lacks a table catches up before it refuses a write, so only a denial can be out of date.
                bool canRetry = !isWrite || (e.StatusCode is StatusCode.Unauthenticated or StatusCode.PermissionDenied
                    && !BrokenCall.Broke(e) && WriteOutcomes.Of(e) != WriteOutcome.Applied);
                if (canRetry && round.HasNextEndpoint && await HealthChecker.CheckAfterErrorAsync(attempt.Node, e, token)
                    .ConfigureAwait(false))
                {
                    round.Advance();
                    continue;
                }

                // If the endpoint timed out or is unavailable, send future calls to another one. This call does not fail over.
                if (e.StatusCode == StatusCode.DeadlineExceeded || RpcErrors.IsUnavailable(e))
                    FailOver(attempt, e);
                RecordFailure(attempt, e);
                if (!TryRestartSession(attempt, e))
                    throw ToException(attempt, e, isWrite);
            }
        }
    }

    /// <summary>Returns the current token, or an empty string if the client's token never changes.</summary>
    public string GetRenewedToken() => options.TokenSource?.Invoke() ?? "";

    // Limits the connect timeout to a fraction of the call's timeout, so that there is time to try other nodes if one does not respond.
    private static TimeSpan GetConnectTimeout(ClientOptions options)
    {
        TimeSpan perEndpoint = options.Timeout / (options.Endpoints.Count + 1);
        return perEndpoint < options.ConnectTimeout ? perEndpoint : options.ConnectTimeout;
    }

    private static Metadata? CreateStaticHeaders(ClientOptions options)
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
        if (options.ExpectedSiteId is { } site)
            headers.Add("regatta-expected-site", site.ToBase64());
        return headers.Count > 0 ? headers : null;
    }

    private Metadata? GetHeaders(string? sessionToken)
    {
        if (sessionToken is null && options.TokenSource is null)
            return _staticHeaders;
        Metadata headers = [.. _staticHeaders ?? []];
        if (sessionToken is not null)
            headers.Add(SessionToken.MetadataName, sessionToken);
        if (options.TokenSource is { } source)
            headers.Add("authorization", "Bearer " + source().Trim());
        return headers;
    }

    /// <returns>Null if the client's token never changes.</returns>
    private StreamTokenRenewer? StartRenewer(ChannelRoute node) =>
        options.TokenSource is { } source ? new StreamTokenRenewer(node.Invoker, source, Clock) : null;

    private Metadata? GetStreamHeaders(string? sessionToken, StreamTokenRenewer? renewer)
    {
        Metadata? headers = GetHeaders(sessionToken);
        return renewer is null ? headers : [.. headers ?? [], renewer.Header];
    }

    private static bool IsSessionRejected(in CallAttempt attempt, RpcException e) =>
        attempt.Session is not null && e.StatusCode == StatusCode.FailedPrecondition
        && e.Trailers.GetValue(SessionToken.MetadataName) is { } token && token != attempt.SentSessionToken;

    private void RecordFailure(in CallAttempt attempt, RpcException e)
    {
        if (attempt.Session is { OnTokenRejected: { } onRejected } && IsSessionRejected(attempt, e))
            onRejected();
        else
            RecordTrailers(attempt, e.Trailers, e);
    }

    /// <exception cref="RegattaException">The session is pinned to another deployment than the node's.</exception>
    private void RecordTrailers(in CallAttempt attempt, Metadata trailers, RpcException? failure = null)
    {
        if (attempt.Session is { } session && trailers.GetValue(SessionToken.MetadataName) is { } token)
        {
            if (session.FollowDeployment(token, failure) is { } error)
            {
                // Another endpoint may still belong to the session's deployment.
                _channels.Leave(attempt.Node);
                throw error;
            }

            session.Update(token, attempt.SentSessionToken);
        }

        if ((options.Answered is not null || ClientTelemetry.ReadStaleness.Enabled) && Provenance.FromTrailers(trailers) is { } provenance)
        {
            options.Answered?.Invoke(provenance);
            if (provenance.Staleness is { } age)
                ClientTelemetry.ReadStaleness.Record(age.TotalSeconds, new KeyValuePair<string, object?>("regatta.site", provenance.Site));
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
    private bool TryRestartSession(in CallAttempt attempt, RpcException error)
    {
        bool shouldRestart = options.Session is null && IsSessionRejected(attempt, error);
        if (shouldRestart)
            options.SessionRestarted?.Invoke(error.Status.Detail);
        return shouldRestart;
    }

    private void FailOver(in CallAttempt attempt, RpcException cause)
    {
        _channels.Leave(attempt.Node);
        ClientTelemetry.RecordFailover(attempt.Node, cause);
        attempt.Telemetry?.RecordFailover(attempt.Node, cause);
    }

    private RegattaException ToException(in CallAttempt attempt, RpcException e, bool isWrite) =>
        RpcErrors.ToException(e, options.Endpoints[attempt.Node.Index], isWrite);

    /// <summary>One attempt of a call, sent to one node.</summary>
    /// <param name="SentSessionToken">The session token (the revisions seen so far) sent with this attempt; null if there is none.</param>
    /// <param name="Telemetry">Records the call's trace span and duration; null if no telemetry listener is attached.</param>
    private readonly record struct CallAttempt(ChannelRoute Node, Session? Session, string? SentSessionToken, CallTelemetry? Telemetry)
    {
        public CallInvoker Invoker => Telemetry?.GetInvoker(Node) ?? Node.Invoker;
    }
}
