using Grpc.Core;
using Microsoft.AspNetCore.Http;

namespace Regatta.Testing.Simulation.Networking;

/// <summary>The server's end of a gRPC call.</summary>
internal sealed class ServerCall : ServerCallContext
{
    private readonly ClientCall _client;
    private readonly CancellationTokenSource _aborted = new();
    private readonly ITimer? _deadline;
    private bool _hasEnded;

    public ServerCall(ClientCall client, HttpContext http, Metadata headers, TimeSpan? timeout, TimeProvider clock)
    {
        (_client, RequestHeadersCore, http.RequestAborted) = (client, headers, _aborted.Token);
        UserStateCore = new Dictionary<object, object> { ["__HttpContext"] = http };
        DeadlineCore = (clock.GetUtcNow().UtcDateTime + timeout) ?? DateTime.MaxValue;
        _deadline = timeout is { } left ? clock.CreateTimer(_ => Expire(), null, left, Timeout.InfiniteTimeSpan) : null;
    }

    public Inbox Requests { get; } = new();

    public Scheduling.Machine Caller => _client.Connection.Client;

    protected override string MethodCore => _client.Method;

    protected override string HostCore => "";

    protected override string PeerCore => $"ipv4:{_client.Connection.Client.Address}:{_client.Connection.ClientPort}";

    protected override DateTime DeadlineCore { get; }

    protected override Metadata RequestHeadersCore { get; }

    protected override CancellationToken CancellationTokenCore => _aborted.Token;

    protected override Metadata ResponseTrailersCore { get; } = [];

    protected override Status StatusCore { get; set; }

    protected override WriteOptions? WriteOptionsCore { get; set; }

    protected override AuthContext AuthContextCore => throw new NotSupportedException();

    protected override IDictionary<object, object> UserStateCore { get; }

    public void Send<T>(T reply)
    {
        byte[] bytes = Inbox.Encode(reply);
        _client.Connection.Server!.Machine.ServedBytes += bytes.Length;
        ToClient(() =>
        {
            _client.Headers.TrySetResult([]);
            _client.Replies.Add(bytes);
        });
    }

    public void End(Status status, Metadata trailers)
    {
        Metadata all = [.. ResponseTrailers, .. trailers];
        ToClient(() => _client.End(new Status(status.StatusCode, status.Detail), all));
        (_hasEnded, Status) = (true, status);
        _deadline?.Dispose();
        Requests.Add(null);
    }

    /// <summary>The client has left.</summary>
    public void Abort()
    {
        if (_hasEnded)
            return;
        _hasEnded = true;
        _ = _aborted.CancelAsync();
        Requests.Add(null);
    }

    protected override ContextPropagationToken CreatePropagationTokenCore(ContextPropagationOptions? options) =>
        throw new NotSupportedException();

    protected override Task WriteResponseHeadersAsyncCore(Metadata responseHeaders)
    {
        ToClient(() => _client.Headers.TrySetResult(responseHeaders));
        return Task.CompletedTask;
    }

    private void ToClient(Action arrive)
    {
        if (!_hasEnded)
            _client.Connection.ToClient(arrive);
    }

    private void Expire()
    {
        End(new Status(StatusCode.DeadlineExceeded, "Deadline Exceeded"), []);
        _aborted.Cancel();
    }

    internal sealed class Reader<T>(ServerCall call, Marshaller<T> marshaller) : IAsyncStreamReader<T>
    {
        public T Current { get; private set; } = default!;

        public async Task<bool> MoveNext(CancellationToken cancellationToken)
        {
            await call.Requests.Readable.WaitAsync(cancellationToken);
            if (call._hasEnded)
                throw new IOException("The client reset the request stream.");
            if (!call.Requests.HasMessage)
                return false;
            Current = call.Requests.Take(marshaller);
            return true;
        }
    }

    internal sealed class Writer<T>(ServerCall call) : IServerStreamWriter<T>
    {
        public WriteOptions? WriteOptions { get; set; }

        public Task WriteAsync(T message) => WriteAsync(message, CancellationToken.None);

        public Task WriteAsync(T message, CancellationToken cancellationToken)
        {
            cancellationToken.ThrowIfCancellationRequested();
            if (call._hasEnded)
                throw new InvalidOperationException("Can't write the message because the request is complete.");
            call.Send(message);
            return Task.CompletedTask;
        }
    }
}
