using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;

namespace Regatta.Api.RemoteSites;

// The send and receive loops of the replication stream, and a watchdog that ends the stream when it stalls or is no longer needed.
internal sealed partial class FollowCall
{
    private const int MostMergedRequests = 256;

    // Timeouts count timer ticks rather than elapsed time, so that a pause of this process is not blamed on the other node.
    private const int StalledTicks = 5;
    private const int ProbeTicks = 3;

    // How many ticks to wait for the first response: enough for four round trips on a slow link. This is only a fallback, because each step
    // of connecting has its own timeout with a more specific error message.
    private const int ConnectTicks = 20;

    private static readonly TimeSpan Tick = TimeSpan.FromMilliseconds(500);

    private int _ticksSinceProbe;
    private long _messages;

    private async Task RunAsync(TimeSpan delay)
    {
        using CancellationTokenSource ending = new();
        Task talking = TalkAsync(delay, ending.Token);
        Task watching = WatchAsync(ending.Token);
        await Task.WhenAny(_ended.Task, watching);
        Dispose();
        await ending.CancelAsync();
        await Task.WhenAll(talking, watching).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }

    private async Task TalkAsync(TimeSpan delay, CancellationToken ending)
    {
        Task sending = Task.CompletedTask;
        try
        {
            await Task.Delay(delay, _time, ending);
            using AsyncDuplexStreamingCall<FollowRequest, FollowResponse> call =
                new Log.LogClient(_route.Invoker).Follow(cancellationToken: ending);
            // Send errors need no handling here: the receive loop then fails too, and reports the call's status.
            sending = SendAsync(call.RequestStream);
            while (await call.ResponseStream.MoveNext(CancellationToken.None))
            {
                Interlocked.Increment(ref _messages);
                Deliver(call.ResponseStream.Current);
                if (!await _backlog.WaitForRoomAsync(ending))
                    throw Broken("this node has received more changes than it can apply or keep in memory");
            }

            Fail(Broken("the node has ended the stream"));
        }
        catch (Exception e)
        {
            Fail(e as RpcException ?? Broken(e.Message));
        }

        await sending;
    }

    private async Task SendAsync(IClientStreamWriter<FollowRequest> stream)
    {
        while (await _requests.Reader.WaitToReadAsync())
        {
            FollowRequest all = new();
            for (int count = 0; count < MostMergedRequests && _requests.Reader.TryRead(out FollowRequest? one); count++)
                all.MergeFrom(one);
            await stream.WriteAsync(all);
        }
    }

    private async Task WatchAsync(CancellationToken ending)
    {
        ReadActivity activity = _upstream.ActivityOf(Address);
        long reads = activity.Reads;
        for (int silentTicks = 0; silentTicks < (Volatile.Read(ref _messages) > 0 ? StalledTicks : ConnectTicks);)
        {
            await Task.Delay(Tick, _time, ending);
            if (!_upstream.Addresses.Contains(Address) || (_subscriptions.IsEmpty && _upstream.Current.Address != Address))
            {
                End(Broken("this node has switched to another upstream node"));
                return;
            }

            if (Interlocked.Increment(ref _ticksSinceProbe) >= ProbeTicks)
                Probe(answer: null);
            // Treat any received byte as a sign that the upstream node is alive. Waiting for the reply to a probe would be unreliable: on a
            // slow link, a large revision or a snapshot can delay that reply for a long time. Messages count too, because no bytes
            // arrive while a full backlog lets this node take buffered messages only slowly.
            long now = activity.Reads + Volatile.Read(ref _messages);
            (reads, silentTicks) = (now, now == reads ? silentTicks + 1 : 0);
        }

        Fail(Broken("the node has stopped answering"));
    }

    private void Fail(RpcException cause)
    {
        if (!HasEnded && LeaderSiteEndpoints.IsFaultOfNode(cause))
            _upstream.Leave(_route);
        End(cause);
    }
}
