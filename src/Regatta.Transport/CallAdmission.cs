namespace Regatta.Transport;

/// <summary>
/// Flow control: limits the bytes of requests that one Raft group has in flight to one node. Further calls wait in order. Not thread-safe:
/// guarded by the lock of its <see cref="Outbox"/>.
/// </summary>
internal sealed class CallAdmission(long maxBytesInFlight)
{
    private readonly LinkedList<OutgoingCall> _waitQueue = new();
    private long _bytesInFlight;

    public bool IsIdle => _bytesInFlight == 0 && _waitQueue.Count == 0;

    public int WaitingCount => _waitQueue.Count;

    /// <returns>True if the call may be sent at once.</returns>
    public bool AdmitOrQueue(OutgoingCall call)
    {
        if (_waitQueue.Count == 0 && TryReserve(call))
            return true;
        call.WaitQueueNode = _waitQueue.AddLast(call);
        return false;
    }

    public void Release(OutgoingCall call) => _bytesInFlight -= call.FlowControlBytes;

    public bool TryRemove(OutgoingCall call)
    {
        if (call.WaitQueueNode is null)
            return false;
        _waitQueue.Remove(call.WaitQueueNode);
        call.WaitQueueNode = null;
        return true;
    }

    /// <summary>Call repeatedly until it returns null, which means that no call waits or the first one does not fit.</summary>
    public OutgoingCall? AdmitNext()
    {
        if (_waitQueue.First?.Value is not { } call || !TryReserve(call))
            return null;
        _waitQueue.RemoveFirst();
        call.WaitQueueNode = null;
        return call;
    }

    private bool TryReserve(OutgoingCall call)
    {
        if (_bytesInFlight > 0 && _bytesInFlight + call.FlowControlBytes > maxBytesInFlight)
            return false;
        _bytesInFlight += call.FlowControlBytes;
        return true;
    }
}
