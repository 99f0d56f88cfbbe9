using System.Collections.Concurrent;
using System.Runtime.CompilerServices;
using System.Threading.Channels;
using Grpc.Core;
using Regatta.Protocol.Channels;
using Regatta.Protocol.Replication;
using Regatta.Replication.Pull;
using Regatta.Server.Replication.Feed;

namespace Regatta.Api.RemoteSites;

/// <summary>
/// A replication stream (<c>Log.Follow</c>) from one node of the upstream site. It carries a subscription for each table, and the probe
/// requests that measure staleness. When the stream ends, all subscriptions and pending probes fail. Thread-safe.
/// </summary>
internal sealed partial class UpstreamReplicationStream : IDisposable
{
    private readonly ChannelSet _upstreamChannels;
    private readonly ChannelRoute _route;
    private readonly UnappliedUpdateLimiter _unappliedLimiter;
    private readonly TimeProvider _time;
    private readonly Channel<FollowRequest> _outgoingRequests = Channel.CreateUnbounded<FollowRequest>(new() { SingleReader = true });
    private readonly ConcurrentDictionary<ulong, UnappliedUpdateLimiter.SubscriptionInbox> _inboxesBySubscriptionId = new();
    private readonly ConcurrentDictionary<ulong, TaskCompletionSource<ProbeResponse?>> _pendingStalenessProbes = new();
    private readonly TaskCompletionSource<RpcException> _endCause = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly TaskCompletionSource _left = new(TaskCreationOptions.RunContinuationsAsynchronously);
    private readonly FreshnessWatermarkTracker _watermarks = new();
    private readonly Lock _probeLock = new();
    private readonly RpcException _closedError = StreamError("this node has closed the stream");
    private ulong _lastSubscriptionId;
    private ulong _lastProbeId;

    /// <summary>Opens the stream in the background.</summary>
    /// <param name="delay">How long to wait before connecting. Requests made in the meantime are queued.</param>
    public UpstreamReplicationStream(
        ChannelSet upstream, ChannelRoute route, TimeSpan delay, UnappliedUpdateLimiter backlog, TimeProvider time)
    {
        (_upstreamChannels, _route, _unappliedLimiter, _time) = (upstream, route, backlog, time);
        Send(new FollowRequest { MaxMessageBytes = (uint)(upstream.MaxReceiveBytes ?? 0), Acknowledged = 0, AcceptsZstd = true });
        Completion = Task.Run(() => RunAsync(delay));
    }

    public ChannelRoute Route => _route;

    public Uri Address => _route.Address;

    public bool HasEnded => _endCause.Task.IsCompleted;

    /// <summary>Completes soon after the call has ended, and never fails.</summary>
    public Task Completion { get; }

    private int MaxMessageBytes => _upstreamChannels.MaxReceiveBytes ?? Array.MaxLength;

    /// <inheritdoc cref="ReplicationStreamClient.PullTableChangesAsync"/>
    public async IAsyncEnumerable<PulledItem> PullTableChangesAsync(
        ReplicateRequest request, ReplicationFlowControl budget, PartialBatchCache partials,
        [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        ulong id = Interlocked.Increment(ref _lastSubscriptionId);
        using UnappliedUpdateLimiter.SubscriptionInbox updates = new(_unappliedLimiter);
        _inboxesBySubscriptionId[id] = updates;
        using ReplicationFlowControl.TableFlowCredit credit = budget.OpenTableCredit();
        BatchReassembler partial = partials.Take(request.Table.ToStringUtf8());
        int size = 0;
        try
        {
            Subscribe subscribe =
                new() { Id = id, From = request, Credit = credit.Refill(0, isLagging: false), Received = partial.DescribeReceivedPrefix() };
            if (!Send(new FollowRequest { Subscribe = { subscribe } }))
                updates.Complete();
            while (await updates.TakeAsync(cancellationToken) is { } update)
            {
                if (update.Failure is { } failure)
                    throw HandleFailure(failure);
                size += (int)LinkCompression.UncompressedSize(update);
                if (!partial.TryAssemble(update, MaxMessageBytes))
                {
                    // Report the table's state, so that the table does not count as cut off while its batch arrives.
                    yield return ReplicationMessageMapper.ToItem(update);
                    continue;
                }

                // A semaphore limits how many large updates are processed at once. The catalogue is exempt to avoid a deadlock: other
                // tables can hold the semaphore while they wait for a catalogue update.
                bool needsPermit = Math.Max(update.Commands.Length, update.UncompressedBytes) >= ReplicationFlowControl.LargeUpdateBytes
                    && request.Table.ToStringUtf8() != LeaderSiteTables.CatalogueTableName;
                using (needsPermit ? await budget.AcquireDecodePermitAsync(_time, cancellationToken) : null)
                {
                    if (update.UncompressedBytes > 0)
                        update.Commands = LinkCompression.Decompress(update.Commands, update.UncompressedBytes, MaxMessageBytes);
                    yield return ReplicationMessageMapper.ToItem(update) with { StreamLeft = _left.Task };
                }

                if (update.State.ErrorResponse is not null)
                    yield break;
                if (credit.Refill(size, isLagging: update.State.BehindBytes > 0) is > 0 and var bytes)
                    Send(new FollowRequest { Credits = { new Credit { Id = id, Bytes = bytes } } });
                size = 0;
                updates.ReleaseDequeuedBytes();
                if (needsPermit)
                    yield return ReplicationMessageMapper.WithoutCommands(update);
            }

            RpcException endError = await _endCause.Task;
            // UNIMPLEMENTED means that the upstream runs Go Regatta, which has neither Log.Follow nor a catalogue table. Report the
            // catalogue as missing, which makes the caller stop replicating.
            throw endError.StatusCode == StatusCode.Unimplemented && request.Table.ToStringUtf8() == LeaderSiteTables.CatalogueTableName
                ? new LeaderSiteException(LeaderSiteFailure.NoTable, LeaderSiteChannelFactory.DescribeFailure(endError, Address), endError)
                : LeaderSiteChannelFactory.ToException(endError, Address, isSwitch: endError == _closedError);
        }
        finally
        {
            partials.Store(request.Table.ToStringUtf8(), partial);
            _inboxesBySubscriptionId.TryRemove(id, out _);
            Send(new FollowRequest { Unsubscribe = { id } });
        }
    }

    /// <inheritdoc cref="ReplicationStreamClient.ProbeWatermarksAsync"/>
    public async Task<ProbeResponse> ProbeWatermarksAsync(CancellationToken cancellationToken)
    {
        TaskCompletionSource<ProbeResponse?> response = new(TaskCreationOptions.RunContinuationsAsynchronously);
        ulong probeId = SendProbe(response);
        try
        {
            return await response.Task.WaitAsync(cancellationToken)
                ?? throw LeaderSiteChannelFactory.ToException(await _endCause.Task, Address);
        }
        finally
        {
            _pendingStalenessProbes.TryRemove(probeId, out _);
        }
    }

    public void Dispose() => End(_closedError);

    private static RpcException StreamError(string cause) => new(new Status(StatusCode.Unavailable, cause, new IOException(cause)));

    private bool Send(FollowRequest request) => _outgoingRequests.Writer.TryWrite(request);

    private ulong SendProbe(TaskCompletionSource<ProbeResponse?>? response)
    {
        lock (_probeLock)
        {
            ulong probeId = ++_lastProbeId;
            if (response is not null)
                _pendingStalenessProbes[probeId] = response;
            if (!Send(new FollowRequest { Probe = probeId }))
                response?.TrySetResult(null);
            Volatile.Write(ref _ticksSinceProbe, 0);
            return probeId;
        }
    }

    private void DispatchResponse(FollowResponse message)
    {
        if (message.Updates.Sum(LinkCompression.SavedBytes) is > 0 and var savedBytes
            && message.CalculateSize() + savedBytes > MaxMessageBytes)
            throw StreamError($"the node has sent a message of more than {MaxMessageBytes} bytes after decompression");
        if (message.Sequence > 0)
            Send(new FollowRequest { Acknowledged = message.Sequence });
        foreach (TableUpdate update in message.Updates)
            _inboxesBySubscriptionId.GetValueOrDefault(update.Id)?.Add(update);
        if (message.Watermarks is not { } delta)
            return;
        _watermarks.Apply(delta);
        // This reply answers the probes (requests for watermarks) numbered up to delta.Probe. Its watermarks might predate any later probe,
        // so using them for that probe could understate the staleness (guarantee G5).
        foreach ((_, TaskCompletionSource<ProbeResponse?> response) in _pendingStalenessProbes.Where(probe => probe.Key <= delta.Probe))
        {
            if (delta.Failure is { } failure)
                response.TrySetException(HandleFailure(failure));
            else
                response.TrySetResult(_watermarks.ToProbeResponse());
        }
    }

    private LeaderSiteException HandleFailure(FollowFailure failure)
    {
        RpcException status = new(new Status((StatusCode)failure.Code, failure.Message));
        if (LeaderSiteChannelFactory.IsNodeFault(status))
            _upstreamChannels.Leave(_route);
        return LeaderSiteChannelFactory.ToException(status, Address);
    }

    private void End(RpcException cause)
    {
        if (_endCause.TrySetResult(cause) && cause == _closedError)
            _left.SetResult();
        // Close the request queue first. The loops below can miss a subscription or probe that is added concurrently, but sending its
        // request will then fail.
        _outgoingRequests.Writer.TryComplete();
        foreach (UnappliedUpdateLimiter.SubscriptionInbox updates in _inboxesBySubscriptionId.Values)
            updates.Complete();
        foreach (TaskCompletionSource<ProbeResponse?> response in _pendingStalenessProbes.Values)
            response.TrySetResult(null);
    }
}
