using System.Buffers;
using System.Text;

namespace Regatta.Transport;

/// <summary>
/// Queues the outgoing requests and replies of one connection, and tracks the calls that await a reply. Thread-safe, but only one write
/// loop may take frames.
/// </summary>
/// <remarks>
/// A single lock guards all state. It is held while a frame is copied, so that a call's buffer is never read after the call is cancelled.
/// </remarks>
internal sealed class Outbox(long nodeId, PeerNetworkOptions options)
{
    /// <summary>Once this many Raft groups have flow-control state, the state of idle groups is dropped.</summary>
    private const int MaxIdleGroups = 1024;

    private readonly Lock _gate = new();
    private readonly RoundRobinQueue _sendQueue = new(options.MaxFrameBytes);
    private readonly Dictionary<long, CallAdmission> _admissionByGroup = [];
    private readonly Dictionary<uint, OutgoingCall> _pendingCalls = [];
    private TaskCompletionSource<bool>? _writerSignal;
    private uint _lastCallId;
    private string? _closeReason;
    private string? _refusalReason;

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
        TaskCompletionSource<bool>? signal;
        lock (_gate)
        {
            if ((_closeReason ?? _refusalReason) is { } reason)
                return Unavailable(nodeId, reason);
            call = new OutgoingCall(this, NextCallId(), group, method, request);
            _pendingCalls.Add(call.Id, call);
            if (GetAdmission(group).AdmitOrQueue(call))
                _sendQueue.Add(call.Message);
            signal = TakeWriterSignal();
            call.RegisterCancellation(cancellationToken);
        }

        signal?.SetResult(false);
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
        TaskCompletionSource<bool>? signal = null;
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
                signal = TakeWriterSignal();
            }
        }

        signal?.SetResult(false);
        TransportMetrics.PeerCallsFailed.Add(1);
        call.TrySetCanceled(cancellationToken);
    }

    /// <summary>
    /// Sends a one-way message without blocking, or drops it if the connection is down. If the connection is idle, the message is sent at
    /// once on the caller's thread. It is not delayed for batching, because callers already batch their messages.
    /// </summary>
    public void Post(PeerMethod method, ReadOnlyMemory<byte> message) => Reply(FrameKind.Message, 0, 0, method, message);

    /// <summary>
    /// Queues a reply, or drops it if the connection is down. Replies cannot pile up, because the peer limits its requests in flight.
    /// </summary>
    public void Reply(FrameKind kind, long group, uint id, PeerMethod method, ReadOnlyMemory<byte> body)
    {
        TaskCompletionSource<bool>? signal;
        lock (_gate)
        {
            if (_closeReason is not null)
                return;
            _sendQueue.Add(new OutgoingMessage(kind, group, id, method, body, call: null));
            signal = TakeWriterSignal();
        }

        signal?.SetResult(kind == FrameKind.Message);
    }

    public void SendKeepAlive(FrameKind kind)
    {
        TaskCompletionSource<bool>? signal;
        lock (_gate)
        {
            if (kind == FrameKind.Ping)
                _sendQueue.AddPing();
            else
                _sendQueue.AddPong();
            signal = TakeWriterSignal();
        }

        signal?.SetResult(false);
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
        TaskCompletionSource<bool>? signal;
        lock (_gate)
        {
            if (!_pendingCalls.Remove(id, out call))
                return;
            shouldComplete = call.TryMarkCompleted();
            Release(call);
            signal = TakeWriterSignal();
        }

        signal?.SetResult(false);
        if (!shouldComplete)
            return;
        if (kind == FrameKind.Reply)
            call.TrySetResult(reply);
        else
            Fail(call, new PeerCallException(Encoding.UTF8.GetString(reply)));
    }

    /// <summary>Returns false if there is nothing to write.</summary>
    /// <param name="ready">
    /// If there is nothing to write, set to a task that completes when a frame is queued. Awaiting it resumes the caller on the thread that
    /// queued the frame. A result of true allows the caller to write on that thread; false means that it must yield first.
    /// </param>
    public bool TryWrite(IBufferWriter<byte> output, out int bytes, out Task<bool>? ready)
    {
        bytes = 0;
        ready = null;
        lock (_gate)
        {
            // Write nothing after Close: the calls have failed, so their callers might be reusing the request buffers.
            while (_closeReason is null && bytes == 0)
            {
                bytes = _sendQueue.Write(output, out OutgoingMessage? dequeued);
                if (dequeued?.Call is { } call)
                    OnWritten(call, isFullySent: !call.IsCompleted);
                if (bytes == 0 && dequeued is null)
                    break;
            }

            if (bytes > 0)
                return true;
            _writerSignal ??= new TaskCompletionSource<bool>();
            ready = _writerSignal.Task;
            return false;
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

    /// <summary>
    /// Returns the signal that wakes the write loop, or null if the loop is awake or has nothing to write. Call with the lock held, and
    /// complete the signal after releasing the lock.
    /// </summary>
    private TaskCompletionSource<bool>? TakeWriterSignal() => _sendQueue.IsEmpty ? null : Interlocked.Exchange(ref _writerSignal, null);
}
