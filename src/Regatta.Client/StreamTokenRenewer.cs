using System.Diagnostics;
using System.Security.Cryptography;
using Grpc.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Client;

/// <summary>
/// Tells a stream's node when the client's token has changed, so that the stream outlasts the token with which it began. It runs beside the
/// stream, because a stream can be silent for long, or have no requests. Create it before the stream, and dispose of it afterwards.
/// </summary>
internal sealed class StreamTokenRenewer : IDisposable
{
    private const int IdLength = 32;

    private static readonly TimeSpan PollInterval = TimeSpan.FromSeconds(1);

    private readonly string _streamId = RandomNumberGenerator.GetHexString(IdLength);
    private readonly CancellationTokenSource _streamEnded = new();
    private readonly CancellationToken _streamEndedToken;
    private readonly CallInvoker _node;
    private readonly Func<string> _tokenSource;
    private readonly ITimer _pollTimer;
    private readonly Lock _gate = new();
    private Task _renewal = Task.CompletedTask;
    private string _tokenAtNode;

    public StreamTokenRenewer(CallInvoker node, Func<string> tokenSource, TimeProvider time)
    {
        _node = node;
        _tokenSource = tokenSource;
        _tokenAtNode = tokenSource();
        _streamEndedToken = _streamEnded.Token;
        _pollTimer = time.CreateTimer(_ => Poll(), null, PollInterval, PollInterval);
    }

    /// <summary>The stream must be opened with this header.</summary>
    public Metadata.Entry Header => new("regatta-stream-id", _streamId);

    public void Dispose()
    {
        _pollTimer.Dispose();
        if (!_streamEnded.IsCancellationRequested)
            _streamEnded.Cancel();
        _streamEnded.Dispose();
    }

    private void Poll()
    {
        lock (_gate)
        {
            if (_renewal.IsCompleted)
                _renewal = RenewIfChangedAsync();
        }
    }

    private async Task RenewIfChangedAsync()
    {
        string token = _tokenSource();
        if (token == _tokenAtNode)
            return;
        Activity.Current = null;
        // The call has no deadline, because on a thin link it can queue after a large message of the stream.
        CallOptions options = new([new("authorization", "Bearer " + token.Trim())], cancellationToken: _streamEndedToken);
        try
        {
            using AsyncUnaryCall<RenewStreamResponse> call =
                new Access.AccessClient(_node).RenewStreamAsync(new() { StreamId = _streamId }, options);
            await call.ConfigureAwait(false);
            _tokenAtNode = token;
        }
        catch (RpcException)
        {
            // The next poll tries again. If the old token expires first, the stream fails and reports that.
        }
        catch (ObjectDisposedException)
        {
            // The client has been disposed.
            await _pollTimer.DisposeAsync().ConfigureAwait(false);
        }
    }
}
