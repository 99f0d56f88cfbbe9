using Regatta.Protocol.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Options;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// Serves the <c>Log.Follow</c> RPC, which streams changes to follower sites. Each follower node has one stream. See
/// docs/design/replication.md#one-stream-per-node. Thread-safe.
/// </summary>
internal sealed class FollowerStreamServer(
    Authorizer access, AccessPolicyCache rules, ReplicationSource tableFeeds, SharedFeedRegistry feeds, WatermarkRoundCache rounds,
    ReadFreshnessGate freshness, ServerOptions options, TimeProvider time) : IDisposable
{
    /// <summary>Must stay well below 2.5 seconds, after which a follower treats a silent stream as stalled.</summary>
    private static readonly TimeSpan HeartbeatInterval = TimeSpan.FromSeconds(1);

    private readonly StreamStartLimiter _startLimiter = new(time);
    private readonly SubscriptionMemoryLimit _subscriptionLimit = new(options.HeapBytes / 4);

    /// <summary>
    /// Limits concurrent changelog reads, so that hundreds of followers catching up cannot take all threads away from writes.
    /// </summary>
    private readonly SemaphoreSlim _changelogReadSlots = new(Math.Max(2, Environment.ProcessorCount / 2));

    public async Task ServeAsync(
        Call call, IAsyncEnumerable<FollowRequest> requests, Func<FollowResponse, CancellationToken, Task> send,
        CancellationToken cancellationToken)
    {
        using FollowerStream stream = new(call, access, rules, tableFeeds, feeds, _subscriptionLimit, time);
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        TaskCompletionSource admitted = new(TaskCreationOptions.RunContinuationsAsynchronously);
        Task admission =
            _startLimiter.RunAsync(call.CallingSite?.Name, admitted.SetResult, () => stream.HasQueuedTables, cancellation.Token);
        Task[] loops =
            [ReceiveAsync(stream, admitted.Task, requests, cancellation.Token), SendAsync(stream, admitted.Task, send, cancellation.Token)];
        Task first = await Task.WhenAny(loops);
        await cancellation.CancelAsync();
        await Task.WhenAll([admission, .. loops]).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await first;
    }

    public void Dispose()
    {
        _changelogReadSlots.Dispose();
        _startLimiter.Dispose();
    }

    private async Task ReceiveAsync(
        FollowerStream stream, Task admitted, IAsyncEnumerable<FollowRequest> requests, CancellationToken cancellationToken)
    {
        await admitted.WaitAsync(cancellationToken);
        bool isFirstProbe = true;
        await foreach (FollowRequest request in requests.WithCancellation(cancellationToken))
        {
            long receivedAt = time.GetTimestamp();
            freshness.RecordDemand();
            stream.HandleRequest(request);
            if (request.Probe == 0)
                continue;
            // The stream's first request for freshness watermarks must get current ones, not cached ones. A new follower node uses their
            // revisions to decide when it has caught up enough to serve its tables.
            stream.SetPendingProbe(new ReceivedWatermarkProbe(
                request.Probe, rounds.ToUptimeMicroseconds(receivedAt) + 1, await rounds.GetCurrentAsync(isFirstProbe)));
            isFirstProbe = false;
        }
    }

    private async Task SendAsync(
        FollowerStream stream, Task admitted, Func<FollowResponse, CancellationToken, Task> send, CancellationToken cancellationToken)
    {
        while (!admitted.IsCompleted)
        {
            await admitted.WaitAsync(HeartbeatInterval, time, cancellationToken).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            cancellationToken.ThrowIfCancellationRequested();
            if (!admitted.IsCompleted)
                await send(new FollowResponse(), cancellationToken);
        }

        while (true)
        {
            await stream.WaitForWorkAsync(cancellationToken);
            FollowResponse message = new() { Watermarks = stream.NextWatermarks() };
            if (stream.HasSendableUpdates)
            {
                await _changelogReadSlots.WaitAsync(cancellationToken);
                try
                {
                    stream.AddUpdates(message);
                }
                finally
                {
                    _changelogReadSlots.Release();
                }
            }

            if (message is not { Watermarks: null, Updates.Count: 0 })
                await send(message, cancellationToken);
            if (stream.HasSendableUpdates)
                await Task.Yield();
        }
    }
}
