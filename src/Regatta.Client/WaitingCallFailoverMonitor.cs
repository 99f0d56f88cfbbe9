using Google.Protobuf;
using Regatta.Protocol.Channels;

namespace Regatta.Client;

/// <summary>Reviews the node of a call that waits for changes, and cancels it once another endpoint or connection is better.</summary>
internal sealed class WaitingCallFailoverMonitor : IAsyncDisposable
{
    private readonly ReconnectingHandler.WaitingCall? _waitingCall;
    private readonly CancellationTokenSource _cancellation;
    private readonly Task _monitorTask;

    public WaitingCallFailoverMonitor(EndpointHealthChecker healthChecker, ChannelRoute node, ByteString table, CancellationToken token)
    {
        _waitingCall = healthChecker.BeginWaitingCall(node);
        _cancellation = CancellationTokenSource.CreateLinkedTokenSource(token, _waitingCall?.ConnectionReplaced ?? default);
        _monitorTask = MonitorAsync(healthChecker, node, table);
    }

    /// <summary>The token for the call. If it is cancelled and the caller's is not, start the call again.</summary>
    public CancellationToken CallCancellation => _cancellation.Token;

    public async ValueTask DisposeAsync()
    {
        await _cancellation.CancelAsync().ConfigureAwait(false);
        await _monitorTask.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        _cancellation.Dispose();
        _waitingCall?.Dispose();
    }

    private async Task MonitorAsync(EndpointHealthChecker healthChecker, ChannelRoute node, ByteString table)
    {
        await healthChecker.WaitForFailoverAsync(node, table, CallCancellation).ConfigureAwait(false);
        await _cancellation.CancelAsync().ConfigureAwait(false);
    }
}
