namespace Regatta.Transport;

/// <summary>
/// Flow control: limits the bytes of requests that one Raft group has in flight to one node. Further calls wait in order. Not thread-safe:
/// guarded by the lock of its <see cref="Outbox"/>.
/// </summary>
internal sealed class CallAdmission(long limit)
{
    private readonly LinkedList<OutgoingCall> _waiting = new();
    private long _taken;

    public bool IsIdle => _taken == 0 && _waiting.Count == 0;

    public int Waiting => _waiting.Count;

    /// <summary>Admits a call if it fits within the in-flight limit and no other call is waiting. Otherwise, queues the call.</summary>
    /// <returns>True if the call may be sent at once.</returns>
    public bool Enter(OutgoingCall call)
    {
        if (_waiting.Count == 0 && TryTake(call))
            return true;
        call.Place = _waiting.AddLast(call);
        return false;
    }

    /// <summary>Returns a finished call's bytes to the in-flight budget.</summary>
    public void Leave(OutgoingCall call) => _taken -= call.Cost;

    /// <summary>Removes a call from the wait queue.</summary>
    /// <returns>False if the call was not in the queue.</returns>
    public bool Withdraw(OutgoingCall call)
    {
        if (call.Place is null)
            return false;
        _waiting.Remove(call.Place);
        call.Place = null;
        return true;
    }

    /// <summary>
    /// Admits and returns the first waiting call if it fits within the limit, otherwise null. Call repeatedly until it returns null.
    /// </summary>
    public OutgoingCall? Next()
    {
        if (_waiting.First?.Value is not { } call || !TryTake(call))
            return null;
        _waiting.RemoveFirst();
        call.Place = null;
        return call;
    }

    private bool TryTake(OutgoingCall call)
    {
        if (_taken > 0 && _taken + call.Cost > limit)
            return false;
        _taken += call.Cost;
        return true;
    }
}
