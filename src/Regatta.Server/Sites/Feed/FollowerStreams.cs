using Regatta.Protocol.Replication;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Options;
using Regatta.Server.Sites.Staleness;

namespace Regatta.Server.Sites.Feed;

/// <summary>
/// Serves the <c>Log.Follow</c> RPC, which streams changes to follower sites. Each follower node has one stream. See
/// docs/design/decisions/0053. Thread-safe.
/// </summary>
internal sealed class FollowerStreams(
    Authorizer access, AccessControl rules, TableFeeds gate, SharedFeeds feeds, WatermarkRounds rounds, Freshness freshness,
    ServerOptions options, TimeProvider time) : IDisposable
{
    /// <summary>
    /// The time between heartbeats. Must stay well below 2.5 seconds, after which a follower treats a silent stream as stalled.
    /// </summary>
    private static readonly TimeSpan HeartbeatInterval = TimeSpan.FromSeconds(1);

    private readonly StreamAdmission _admission = new(time);
    private readonly SubscriptionLimit _subscriptions = new(options.HeapBytes / 4);

    /// <summary>
    /// Limits concurrent changelog reads, so that hundreds of followers catching up cannot take all threads away from writes.
    /// </summary>
    private readonly SemaphoreSlim _turns = new(Math.Max(2, Environment.ProcessorCount / 2));

    /// <summary>Serves one follower node's replication stream until the follower closes it.</summary>
    public async Task ServeAsync(
        Call call, IAsyncEnumerable<FollowRequest> requests, Func<FollowResponse, CancellationToken, Task> send,
        CancellationToken cancellationToken)
    {
        using FollowerStream stream = new(call, access, rules, gate, feeds, _subscriptions, time);
        using CancellationTokenSource ending = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        TaskCompletionSource admitted = new(TaskCreationOptions.RunContinuationsAsynchronously);
        Task place = _admission.RunAsync(call.Site?.Name, admitted.SetResult, () => stream.HasDueTables, ending.Token);
        Task[] directions =
            [ReceiveAsync(stream, admitted.Task, requests, ending.Token), SendAsync(stream, admitted.Task, send, ending.Token)];
        Task first = await Task.WhenAny(directions);
        await ending.CancelAsync();
        await Task.WhenAll([place, .. directions]).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        await first;
    }

    public void Dispose()
    {
        _turns.Dispose();
        _admission.Dispose();
    }

    private async Task ReceiveAsync(
        FollowerStream stream, Task admitted, IAsyncEnumerable<FollowRequest> requests, CancellationToken ending)
    {
        await admitted.WaitAsync(ending);
        bool isFirstProbe = true;
        await foreach (FollowRequest request in requests.WithCancellation(ending))
        {
            long received = time.GetTimestamp();
            freshness.NoteDemand();
            stream.Take(request);
            if (request.Probe == 0)
                continue;
            // The stream's first request for freshness watermarks must get current ones, not cached ones. A new follower node uses their
            // revisions to decide when it has caught up enough to serve its tables.
            stream.Answer(new ReceivedProbe(request.Probe, rounds.Microseconds(received) + 1, await rounds.CurrentAsync(isFirstProbe)));
            isFirstProbe = false;
        }
    }

    private async Task SendAsync(
        FollowerStream stream, Task admitted, Func<FollowResponse, CancellationToken, Task> send, CancellationToken ending)
    {
        while (!admitted.IsCompleted)
        {
            await admitted.WaitAsync(HeartbeatInterval, time, ending).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
            ending.ThrowIfCancellationRequested();
            if (!admitted.IsCompleted)
                await send(new FollowResponse(), ending);
        }

        while (true)
        {
            await stream.WaitForWorkAsync(ending);
            FollowResponse message = new() { Watermarks = stream.NextWatermarks() };
            if (stream.CanSend)
            {
                await _turns.WaitAsync(ending);
                try
                {
                    stream.AddUpdates(message);
                }
                finally
                {
                    _turns.Release();
                }
            }

            if (message is not { Watermarks: null, Updates.Count: 0 })
                await send(message, ending);
            if (stream.CanSend)
                await Task.Yield();
        }
    }
}
