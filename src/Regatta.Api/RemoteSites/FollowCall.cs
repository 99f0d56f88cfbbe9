using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using System.Threading.Channels;
using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Sites.Feed;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// A replication stream (<c>Log.Follow</c>) from one node of the upstream site. It carries a subscription for each table, and the probe
/// requests that measure staleness. When the stream ends, all subscriptions and pending probes fail. Thread-safe.
/// </summary>
internal sealed partial class FollowCall : IDisposable
{
    private readonly ChannelSet _upstream;
    private readonly ChannelRoute _route;
    private readonly UpdateBacklog _backlog;
    private readonly TimeProvider _time;
    private readonly Channel<FollowRequest> _requests = Channel.CreateUnbounded<FollowRequest>(new() { SingleReader = true });
    private readonly ConcurrentDictionary<ulong, UpdateBacklog.Inbox> _subscriptions = new();
    private readonly ConcurrentDictionary<ulong, TaskCompletionSource<ProbeResponse?>> _probes = new();
    private readonly TaskCompletionSource<RpcException> _ended = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly ReceivedWatermarks _watermarks = new();
    private readonly Lock _probeOrder = new();
    private readonly RpcException _closed = Broken("this node has closed the stream");
    private ulong _lastSubscription;
    private ulong _lastProbe;

    /// <summary>Opens the stream in the background.</summary>
    /// <param name="delay">How long to wait before connecting. Requests made in the meantime are queued.</param>
    public FollowCall(ChannelSet upstream, ChannelRoute route, TimeSpan delay, UpdateBacklog backlog, TimeProvider time)
    {
        (_upstream, _route, _backlog, _time) = (upstream, route, backlog, time);
        Send(new FollowRequest { MaxMessageBytes = (uint)(upstream.MaxReceiveBytes ?? 0), Acknowledged = 0, AcceptsZstd = true });
        Running = Task.Run(() => RunAsync(delay));
    }

    public ChannelRoute Route => _route;

    public Uri Address => _route.Address;

    public bool HasEnded => _ended.Task.IsCompleted;

    /// <summary>Completes soon after the call has ended, and never fails.</summary>
    public Task Running { get; }

    private int MaxMessageBytes => _upstream.MaxReceiveBytes ?? Array.MaxLength;

    /// <inheritdoc cref="FollowClient.PullAsync"/>
    public async IAsyncEnumerable<PulledItem> PullAsync(
        ReplicateRequest from, CreditBudget budget, PartialBatches partials, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        ulong id = Interlocked.Increment(ref _lastSubscription);
        using UpdateBacklog.Inbox updates = new(_backlog);
        _subscriptions[id] = updates;
        using CreditBudget.Account credit = budget.Open();
        PartialBatch partial = partials.Take(from.Table.ToStringUtf8());
        int size = 0;
        try
        {
            Subscribe subscribe = new() { Id = id, From = from, Credit = credit.Refill(0, lags: false), Received = partial.Prefix() };
            if (!Send(new FollowRequest { Subscribe = { subscribe } }))
                updates.Complete();
            while (await updates.TakeAsync(cancellationToken) is { } update)
            {
                if (update.Failure is { } failure)
                    throw Failed(failure);
                size += (int)LinkCompression.UncompressedSize(update);
                if (!partial.Join(update, MaxMessageBytes))
                {
                    // Report the table's state, so that the table does not count as cut off while its batch arrives.
                    yield return PullMessages.Item(update);
                    continue;
                }

                // A semaphore limits how many large updates are processed at once. The catalogue is exempt to avoid a deadlock: other
                // tables can hold the semaphore while they wait for a catalogue update.
                bool takesTurn = Math.Max(update.Commands.Length, update.UncompressedBytes) >= CreditBudget.LargeBytes
                    && from.Table.ToStringUtf8() != LeaderSiteTables.Catalogue;
                using (takesTurn ? await budget.TakeTurnAsync(_time, cancellationToken) : null)
                {
                    if (update.UncompressedBytes > 0)
                        update.Commands = LinkCompression.Decompress(update.Commands, update.UncompressedBytes, MaxMessageBytes);
                    yield return PullMessages.Item(update);
                }

                if (update.State.ErrorResponse is not null)
                    yield break;
                if (credit.Refill(size, lags: update.State.BehindBytes > 0) is > 0 and var bytes)
                    Send(new FollowRequest { Credits = { new Credit { Id = id, Bytes = bytes } } });
                size = 0;
                updates.ReleaseTaken();
                if (takesTurn)
                    yield return PullMessages.WithoutCommands(update);
            }

            RpcException end = await _ended.Task;
            // UNIMPLEMENTED means that the upstream runs Go Regatta, which has neither Log.Follow nor a catalogue table. Report the
            // catalogue as missing, which makes the caller stop replicating.
            throw end.StatusCode == StatusCode.Unimplemented && from.Table.ToStringUtf8() == LeaderSiteTables.Catalogue
                ? new LeaderSiteException(LeaderSiteFailure.NoTable, LeaderSiteEndpoints.Describe(end, Address), end)
                : LeaderSiteEndpoints.Failure(end, Address, isSwitch: end == _closed);
        }
        finally
        {
            partials.Keep(from.Table.ToStringUtf8(), partial);
            _subscriptions.TryRemove(id, out _);
            Send(new FollowRequest { Unsubscribe = { id } });
        }
    }

    /// <inheritdoc cref="FollowClient.ProbeAsync"/>
    public async Task<ProbeResponse> ProbeAsync(CancellationToken cancellationToken)
    {
        TaskCompletionSource<ProbeResponse?> answer = new(TaskCreationOptions.RunContinuationsAsynchronously);
        ulong number = Probe(answer);
        try
        {
            return await answer.Task.WaitAsync(cancellationToken) ?? throw LeaderSiteEndpoints.Failure(await _ended.Task, Address);
        }
        finally
        {
            _probes.TryRemove(number, out _);
        }
    }

    public void Dispose() => End(_closed);

    private static RpcException Broken(string cause) => new(new Status(StatusCode.Unavailable, cause, new IOException(cause)));

    /// <summary>Queues a request for sending. Returns false if the stream has already ended.</summary>
    private bool Send(FollowRequest request) => _requests.Writer.TryWrite(request);

    private ulong Probe(TaskCompletionSource<ProbeResponse?>? answer)
    {
        lock (_probeOrder)
        {
            ulong number = ++_lastProbe;
            if (answer is not null)
                _probes[number] = answer;
            if (!Send(new FollowRequest { Probe = number }))
                answer?.TrySetResult(null);
            Volatile.Write(ref _ticksSinceProbe, 0);
            return number;
        }
    }

    private void Deliver(FollowResponse message)
    {
        if (message.Updates.Sum(LinkCompression.SavedBytes) is > 0 and var saved && message.CalculateSize() + saved > MaxMessageBytes)
            throw Broken($"the node has sent a message of more than {MaxMessageBytes} bytes after decompression");
        if (message.Sequence > 0)
            Send(new FollowRequest { Acknowledged = message.Sequence });
        foreach (TableUpdate update in message.Updates)
            _subscriptions.GetValueOrDefault(update.Id)?.Add(update);
        if (message.Watermarks is not { } delta)
            return;
        _watermarks.Apply(delta);
        // This reply answers the probes (requests for watermarks) numbered up to delta.Probe. Its watermarks might predate any later probe,
        // so using them for that probe could understate the staleness (guarantee G5).
        foreach ((_, TaskCompletionSource<ProbeResponse?> answer) in _probes.Where(probe => probe.Key <= delta.Probe))
        {
            if (delta.Failure is { } failure)
                answer.TrySetException(Failed(failure));
            else
                answer.TrySetResult(_watermarks.All());
        }
    }

    private LeaderSiteException Failed(FollowFailure failure)
    {
        RpcException status = new(new Status((StatusCode)failure.Code, failure.Message));
        if (LeaderSiteEndpoints.IsFaultOfNode(status))
            _upstream.Leave(_route);
        return LeaderSiteEndpoints.Failure(status, Address);
    }

    private void End(RpcException cause)
    {
        _ended.TrySetResult(cause);
        // Close the request queue first. The loops below can miss a subscription or probe that is added concurrently, but sending its
        // request will then fail.
        _requests.Writer.TryComplete();
        foreach (UpdateBacklog.Inbox updates in _subscriptions.Values)
            updates.Complete();
        foreach (TaskCompletionSource<ProbeResponse?> answer in _probes.Values)
            answer.TrySetResult(null);
    }
}
