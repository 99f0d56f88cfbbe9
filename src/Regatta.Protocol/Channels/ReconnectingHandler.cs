using System.Diagnostics;
using System.Net;
using System.Net.Http.Headers;

namespace Regatta.Protocol.Channels;

/// <summary>
/// An HTTP handler that switches to a new connection if that answers a health check, and the old one does not. Requests in flight stay on
/// the old connection, which may only be busy with an upload. <see cref="DeadConnectionDetector"/> closes it if it is dead. Thread-safe.
/// </summary>
/// <remarks>See docs/design/interfaces.md#silent-connections.</remarks>
internal sealed class ReconnectingHandler : HttpMessageHandler
{
    // By default, a node sends a watch's progress notifications at this interval. So an idle watch causes no health checks.
    private static readonly TimeSpan MaxIdleTimeOfWaitingCalls = TimeSpan.FromSeconds(10);

    // The gRPC frame of a message without fields.
    private static readonly byte[] EmptyMessage = new byte[5];

    private readonly Uri _healthCheckUrl;
    private readonly TimeSpan _minCheckTimeout;
    private readonly Func<IdleConnectionCallback, HttpMessageHandler> _createHandler;
    private readonly CancellationTokenSource _disposal = new();
    private readonly CancellationToken _disposed;
    private readonly Lock _gate = new();
    private volatile Pool _current;
    private TimeSpan _checkTimeout;

    /// <param name="checkTimeout">How long the old connection has to answer, before a new one is tried.</param>
    /// <param name="createHandler">Creates a handler with connections of its own, which report to the callback.</param>
    public ReconnectingHandler(Uri address, TimeSpan checkTimeout, Func<IdleConnectionCallback, HttpMessageHandler> createHandler)
    {
        _healthCheckUrl = new Uri(address, "/grpc.health.v1.Health/Check");
        _minCheckTimeout = checkTimeout;
        _checkTimeout = checkTimeout;
        _createHandler = createHandler;
        _disposed = _disposal.Token;
        _current = new Pool(this);
    }

    /// <summary>Call this before a call that waits for changes, and that can start again. Dispose of the result after the call.</summary>
    public WaitingCall BeginWaitingCall() => new(_current);

    protected override Task<HttpResponseMessage> SendAsync(HttpRequestMessage request, CancellationToken cancellationToken) =>
        _current.Invoker.SendAsync(request, cancellationToken);

    protected override void Dispose(bool disposing)
    {
        if (disposing && !_disposed.IsCancellationRequested)
        {
            _disposal.Cancel();
            _disposal.Dispose();
            lock (_gate)
                _current.Dispose();
        }

        base.Dispose(disposing);
    }

    private void OnIdle(Pool pool, TimeSpan idleTime, bool isAnswerOverdue)
    {
        lock (_gate)
        {
            if (pool != _current)
                return;
            if (!pool.Check.IsCompleted)
            {
                bool hasTimedOut = isAnswerOverdue && idleTime - pool.IdleTimeAtCheck >= _checkTimeout;
                if (hasTimedOut && pool.Replacement.IsCompleted)
                    pool.Replacement = TryReplaceAsync(pool, pool.Check);
                return;
            }

            bool isMessageOverdue = Volatile.Read(ref pool.WaitingCallCount) > 0 && idleTime >= MaxIdleTimeOfWaitingCalls;
            if (!isAnswerOverdue && !isMessageOverdue)
                return;
            pool.IdleTimeAtCheck = idleTime;
            pool.Check = CheckAsync(pool);
        }
    }

    private async Task CheckAsync(Pool pool)
    {
        bool isAlive = await AnswersAsync(pool).ConfigureAwait(false);
        lock (_gate)
        {
            // Each switch starts the watches' messages again. A link that often stalls would never deliver a large one, so wait longer.
            if (isAlive && pool != _current)
                _checkTimeout *= 2;
            else if (!isAlive)
                _checkTimeout = _minCheckTimeout;
        }
    }

    private async Task TryReplaceAsync(Pool old, Task oldCheck)
    {
        Pool candidate = new(this);
        bool isAlive = await AnswersAsync(candidate).ConfigureAwait(false);
        lock (_gate)
        {
            if (!isAlive || oldCheck.IsCompleted || _disposed.IsCancellationRequested)
            {
                candidate.Dispose();
                return;
            }

            // Disposing of the old pool would end the pings that keep its requests alive. It closes its connections once they are idle.
            _current = candidate;
        }

        await old.Replaced.CancelAsync().ConfigureAwait(false);
    }

    /// <summary>Any answer counts, even a refusal.</summary>
    private async Task<bool> AnswersAsync(Pool pool)
    {
        // A check does not belong to the trace of the call that opened the connection.
        Activity.Current = null;
        using HttpRequestMessage request = new(HttpMethod.Post, _healthCheckUrl)
        {
            Version = HttpVersion.Version20,
            VersionPolicy = HttpVersionPolicy.RequestVersionExact,
            Headers = { TE = { new TransferCodingWithQualityHeaderValue("trailers") } },
            Content = new ByteArrayContent(EmptyMessage) { Headers = { ContentType = new MediaTypeHeaderValue("application/grpc") } },
        };
        try
        {
            using HttpResponseMessage response = await pool.Invoker.SendAsync(request, _disposed).ConfigureAwait(false);
            // Leaving early would reset the stream, and that write would look like a request without an answer.
            await response.Content.CopyToAsync(Stream.Null, _disposed).ConfigureAwait(false);
            return true;
        }
        catch (Exception e) when (e is HttpRequestException or IOException or OperationCanceledException or ObjectDisposedException)
        {
            return false;
        }
    }

    /// <summary>While it exists, a connection from which nothing arrives is checked although the client has sent nothing.</summary>
    public sealed class WaitingCall : IDisposable
    {
        private readonly Pool _pool;

        internal WaitingCall(Pool pool)
        {
            _pool = pool;
            Interlocked.Increment(ref pool.WaitingCallCount);
        }

        /// <summary>Cancelled when the call should start again, on the new connection.</summary>
        public CancellationToken ConnectionReplaced => _pool.ReplacedToken;

        public void Dispose() => Interlocked.Decrement(ref _pool.WaitingCallCount);
    }

    /// <summary>The connections of one inner handler; usually only one. The handler's lock guards the properties.</summary>
    internal sealed class Pool : IDisposable
    {
        public int WaitingCallCount;

        public Pool(ReconnectingHandler owner)
        {
            ReplacedToken = Replaced.Token;
            Invoker = new HttpMessageInvoker(owner._createHandler((idleTime, isOverdue) => owner.OnIdle(this, idleTime, isOverdue)));
        }

        public HttpMessageInvoker Invoker { get; }

        public CancellationTokenSource Replaced { get; } = new();

        public CancellationToken ReplacedToken { get; }

        /// <summary>The latest health check.</summary>
        public Task Check { get; set; } = Task.CompletedTask;

        public TimeSpan IdleTimeAtCheck { get; set; }

        /// <summary>The latest attempt to replace this pool.</summary>
        public Task Replacement { get; set; } = Task.CompletedTask;

        public void Dispose()
        {
            Invoker.Dispose();
            Replaced.Dispose();
        }
    }
}
