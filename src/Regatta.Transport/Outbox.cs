using System.Buffers;
using System.Text;

namespace Regatta.Transport;

/// <summary>
/// Queues the outgoing requests and replies of one connection, and tracks the calls that await a reply. Thread-safe, but only one
/// writer at a time may take frames.
/// </summary>
/// <remarks>
/// A single lock guards all state. It is held while a frame is copied, so that a call's buffer is never read after the call is cancelled.
/// </remarks>
internal sealed class Outbox(long nodeId, PeerNetworkOptions options)
{
    /// <summary>Once this many Raft groups have flow-control state, the state of idle groups is dropped.</summary>
    private const int MaxIdleGroups = 1024;

    // One-way messages have a queue of their own, so that Raft's never wait for a backlog of calls. The receiver ignores the number.
    private const long OneWayGroup = long.MaxValue;

    private readonly Lock _gate = new();
    private readonly RoundRobinQueue _sendQueue = new(options.MaxFrameBytes);
    private readonly Dictionary<long, CallAdmission> _admissionByGroup = [];
    private readonly Dictionary<uint, OutgoingCall> _pendingCalls = [];
    private uint _lastCallId;
    private string? _closeReason;
    private string? _refusalReason;

    /// <summary>Is told about queued frames, with no lock held. Set it before the first call.</summary>
    public PeerWriter? Writer { get; set; }

    /// <summary>The number of pending calls, including cancelled calls whose reply has not arrived yet.</summary>
    public int PendingCallCount
    {
        get
        {
            lock (_gate)
                return _pendingCalls.Count;
        }
    }

    public int GetThrottledCallCount(long group)
    {
        lock (_gate)
            return _admissionByGroup.GetValueOrDefault(group)?.WaitingCount ?? 0;
    }

    public Task<ReadOnlyMemory<byte>> CallAsync(
        long group, PeerMethod method, ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        ArgumentOutOfRangeException.ThrowIfGreaterThan(request.Length, options.MaxMessageBytes, nameof(request));
        if (cancellationToken.IsCancellationRequested)
            return Task.FromCanceled<ReadOnlyMemory<byte>>(cancellationToken);
        OutgoingCall call;
        bool hasFrames;
        lock (_gate)
        {
            if ((_closeReason ?? _refusalReason) is { } reason)
                return Unavailable(nodeId, reason);
            call = new OutgoingCall(this, NextCallId(), group, method, request);
            _pendingCalls.Add(call.Id, call);
            if (GetAdmission(group).AdmitOrQueue(call))
                _sendQueue.Add(call.Message);
            hasFrames = !_sendQueue.IsEmpty;
            call.RegisterCancellation(cancellationToken);
        }

        if (hasFrames)
            Writer?.Schedule();
        return call.Task;
    }

    public static Task<ReadOnlyMemory<byte>> Unavailable(long nodeId, string reason)
    {
        TransportMetrics.PeerCallsFailed.Add(1);
        return Task.FromException<ReadOnlyMemory<byte>>(new PeerUnavailableException(nodeId, wasSent: false, reason));
    }

    /// <summary>
    /// A request that was already sent counts against the group's in-flight limit until the reply arrives, because the peer still processes
    /// it.
    /// </summary>
    public void Cancel(OutgoingCall call, CancellationToken cancellationToken)
    {
        bool hasFrames = false;
        lock (_gate)
        {
            if (!call.TryMarkCompleted())
                return;
            CallAdmission admission = GetAdmission(call.Message.Group);
            call.Message.Abandon();
            if (admission.TryRemove(call))
            {
                _pendingCalls.Remove(call.Id);
                AdmitWaiting(admission);
                hasFrames = !_sendQueue.IsEmpty;
            }
        }

        if (hasFrames)
            Writer?.Schedule();
        TransportMetrics.PeerCallsFailed.Add(1);
        call.TrySetCanceled(cancellationToken);
    }

    /// <summary>
    /// Sends a one-way message without blocking, or drops it if the connection is down. If the connection is idle, the message is sent at
    /// once on the caller's thread. It never waits for the thread pool.
    /// </summary>
    public void Post(PeerMethod method, ReadOnlyMemory<byte> message, IDisposable? owner = null)
    {
        if (TryQueue(new OutgoingMessage(FrameKind.Message, OneWayGroup, 0, method, message, call: null) { BodyOwner = owner }))
            Writer?.WriteNow();
    }

    /// <summary>
    /// Queues a reply, or drops it if the connection is down. Replies cannot pile up, because the peer limits its requests in flight.
    /// </summary>
    public void Reply(FrameKind kind, long group, uint id, PeerMethod method, ReadOnlyMemory<byte> body)
    {
        if (TryQueue(new OutgoingMessage(kind, group, id, method, body, call: null)))
            Writer?.Schedule();
    }

    public void SendKeepAlive(FrameKind kind)
    {
        lock (_gate)
        {
            if (kind == FrameKind.Ping)
                _sendQueue.AddPing();
            else
                _sendQueue.AddPong();
        }

        Writer?.WriteNow();
    }

    /// <summary>
    /// Whether a request with this group and call id was sent and awaits its reply. Always true once the outbox is closed.
    /// </summary>
    public bool IsAwaitingReply(long group, uint id)
    {
        lock (_gate)
            return _closeReason is not null
                || (_pendingCalls.TryGetValue(id, out OutgoingCall? call) && call.WasSent && call.Message.Group == group);
    }

    public void Complete(uint id, FrameKind kind, byte[] reply)
    {
        OutgoingCall? call;
        bool shouldComplete;
        bool hasFrames;
        lock (_gate)
        {
            if (!_pendingCalls.Remove(id, out call))
                return;
            shouldComplete = call.TryMarkCompleted();
            Release(call);
            hasFrames = !_sendQueue.IsEmpty;
        }

        if (hasFrames)
            Writer?.Schedule();
        if (!shouldComplete)
            return;
        if (kind == FrameKind.Reply)
            call.TrySetResult(reply);
        else
            Fail(call, new PeerCallException(Encoding.UTF8.GetString(reply)));
    }

    /// <summary>Returns false if there is nothing to write.</summary>
    public bool TryWrite(IBufferWriter<byte> output, out int bytes)
    {
        bytes = 0;
        lock (_gate)
        {
            // Write nothing after Close: the calls have failed, so their callers might be reusing the request buffers.
            while (_closeReason is null && bytes == 0)
            {
                bytes = _sendQueue.Write(output, out OutgoingMessage? dequeued);
                dequeued?.BodyOwner?.Dispose();
                if (dequeued?.Call is { } call)
                    OnWritten(call, isFullySent: !call.IsCompleted);
                if (bytes == 0 && dequeued is null)
                    break;
            }

            return bytes > 0;
        }
    }

    /// <summary>
    /// Rejects new calls without sending them, so that they can safely be retried on the next connection. Pending calls are not affected.
    /// </summary>
    public void RefuseCalls(string reason)
    {
        lock (_gate)
            _refusalReason ??= reason;
    }

    /// <summary>Refuses new calls and fails the pending ones.</summary>
    public void Close(string reason)
    {
        OutgoingCall[] calls;
        lock (_gate)
        {
            if (_closeReason is not null)
                return;
            _closeReason = reason;
            calls = [.. _pendingCalls.Values.Where(static call => call.TryMarkCompleted())];
            _pendingCalls.Clear();
        }

        foreach (OutgoingCall call in calls)
            Fail(call, new PeerUnavailableException(nodeId, call.WasSent, reason));
    }

    private static void Fail(OutgoingCall call, Exception cause)
    {
        TransportMetrics.PeerCallsFailed.Add(1);
        call.TrySetException(cause);
    }

    private bool TryQueue(OutgoingMessage message)
    {
        lock (_gate)
        {
            if (_closeReason is not null)
                return false;
            _sendQueue.Add(message);
            return true;
        }
    }

    /// <summary>Marks a call as sent, or forgets it if it was cancelled before its last frame. Call with the lock held.</summary>
    private void OnWritten(OutgoingCall call, bool isFullySent)
    {
        call.WasSent = isFullySent;
        if (isFullySent)
            return;
        _pendingCalls.Remove(call.Id);
        Release(call);
    }

    /// <summary>Call with the lock held.</summary>
    private void Release(OutgoingCall call)
    {
        CallAdmission admission = GetAdmission(call.Message.Group);
        admission.Release(call);
        AdmitWaiting(admission);
    }

    /// <summary>Call with the lock held.</summary>
    private void AdmitWaiting(CallAdmission admission)
    {
        while (admission.AdmitNext() is { } call)
            _sendQueue.Add(call.Message);
    }

    /// <summary>Call with the lock held.</summary>
    private CallAdmission GetAdmission(long group)
    {
        if (_admissionByGroup.TryGetValue(group, out CallAdmission? admission))
            return admission;
        if (_admissionByGroup.Count >= MaxIdleGroups)
        {
            foreach (long idleGroup in _admissionByGroup.Where(static pair => pair.Value.IsIdle).Select(static pair => pair.Key).ToArray())
                _admissionByGroup.Remove(idleGroup);
        }

        _admissionByGroup.Add(group, admission = new CallAdmission(options.MaxGroupBytesInFlight));
        return admission;
    }

    /// <summary>Skips ids that are still in use after the counter wraps around. Call with the lock held.</summary>
    private uint NextCallId()
    {
        while (_pendingCalls.ContainsKey(++_lastCallId))
        {
        }

        return _lastCallId;
    }
}
