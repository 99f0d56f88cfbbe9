using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;

namespace Regatta.Api.RemoteSites;

// The send and receive loops of the replication stream, and a watchdog that ends the stream when it stalls or is no longer needed.
internal sealed partial class UpstreamReplicationStream
{
    private const int MaxMergedRequests = 256;

    // Timeouts count timer ticks rather than elapsed time, so that a pause of this process is not blamed on the other node.
    private const int StallTimeoutTicks = 5;
    private const int ProbeIntervalTicks = 3;

    // How many ticks to wait for the first response: enough for four round trips on a slow link. This is only a fallback, because each step
    // of connecting has its own timeout with a more specific error message.
    private const int ConnectTimeoutTicks = 20;

    private static readonly TimeSpan TickInterval = TimeSpan.FromMilliseconds(500);

    private int _ticksSinceProbe;
    private long _receivedMessageCount;

    private async Task RunAsync(TimeSpan delay)
    {
        using CancellationTokenSource cancellation = new();
        Task streamTask = RunStreamAsync(delay, cancellation.Token);
        Task watchdogTask = RunWatchdogAsync(cancellation.Token);
        await Task.WhenAny(_endCause.Task, watchdogTask);
        Dispose();
        await cancellation.CancelAsync();
        await Task.WhenAll(streamTask, watchdogTask).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private async Task RunStreamAsync(TimeSpan delay, CancellationToken cancellationToken)
    {
        Task sendTask = Task.CompletedTask;
        try
        {
            await Task.Delay(delay, _time, cancellationToken);
            using AsyncDuplexStreamingCall<FollowRequest, FollowResponse> call =
                new Log.LogClient(_route.Invoker).Follow(cancellationToken: cancellationToken);
            // Send errors need no handling here: the receive loop then fails too, and reports the call's status.
            sendTask = SendLoopAsync(call.RequestStream);
            while (await call.ResponseStream.MoveNext(CancellationToken.None))
            {
                Interlocked.Increment(ref _receivedMessageCount);
                DispatchResponse(call.ResponseStream.Current);
                if (!await _unappliedLimiter.WaitForCapacityAsync(cancellationToken))
                    throw StreamError("this node has received more changes than it can apply or keep in memory");
            }

            Fail(StreamError("the node has ended the stream"));
        }
        catch (Exception e)
        {
            Fail(e as RpcException ?? StreamError(e.Message));
        }

        await sendTask;
    }

    private async Task SendLoopAsync(IClientStreamWriter<FollowRequest> stream)
    {
        while (await _outgoingRequests.Reader.WaitToReadAsync())
        {
            FollowRequest batch = new();
            for (int count = 0; count < MaxMergedRequests && _outgoingRequests.Reader.TryRead(out FollowRequest? request); count++)
                batch.MergeFrom(request);
            await stream.WriteAsync(batch);
        }
    }

    private async Task RunWatchdogAsync(CancellationToken cancellationToken)
    {
        SocketReadCounter activity = _upstreamChannels.GetReadCounter(Address);
        long lastReadCount = activity.ReadCount;
        for (int idleTicks = 0; idleTicks < (Volatile.Read(ref _receivedMessageCount) > 0 ? StallTimeoutTicks : ConnectTimeoutTicks);)
        {
            await Task.Delay(TickInterval, _time, cancellationToken);
            if (!_upstreamChannels.Addresses.Contains(Address)
                || (_inboxesBySubscriptionId.IsEmpty && _upstreamChannels.Current.Address != Address))
            {
                End(StreamError("this node has switched to another upstream node"));
                return;
            }

            if (Interlocked.Increment(ref _ticksSinceProbe) >= ProbeIntervalTicks)
                SendProbe(response: null);
            // Treat any received byte as a sign that the upstream node is alive. Waiting for the reply to a probe would be unreliable: on a
            // slow link, a large revision or a snapshot can delay that reply for a long time. Messages count too, because no bytes
            // arrive while a full backlog lets this node take buffered messages only slowly.
            long readCount = activity.ReadCount + Volatile.Read(ref _receivedMessageCount);
            (lastReadCount, idleTicks) = (readCount, readCount == lastReadCount ? idleTicks + 1 : 0);
        }

        Fail(StreamError("the node has stopped answering"));
    }

    private void Fail(RpcException cause)
    {
        if (!HasEnded && LeaderSiteChannelFactory.IsNodeFault(cause))
            _upstreamChannels.Leave(_route);
        End(cause);
    }
}
