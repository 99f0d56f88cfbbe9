namespace Regatta.Transport;

/// <summary>
/// An RPC to another node that awaits its reply. The caller awaits its <c>Task</c>; all other state is guarded by the lock of its
/// <c>Outbox</c>.
/// </summary>
internal sealed class OutgoingCall : TaskCompletionSource<ReadOnlyMemory<byte>>
{
    private readonly Outbox _outbox;
    private CancellationTokenRegistration _cancellation;

    public OutgoingCall(Outbox outbox, uint id, long group, PeerMethod method, ReadOnlyMemory<byte> request)
        : base(TaskCreationOptions.RunContinuationsAsynchronously)
    {
        _outbox = outbox;
        Id = id;
        FlowControlBytes = PeerNetworkOptions.GetFlowControlBytes(request.Length);
        Message = new OutgoingMessage(FrameKind.Request, group, id, method, request, this);
    }

    public uint Id { get; }

    public long FlowControlBytes { get; }

    public OutgoingMessage Message { get; }

    /// <summary>Null if the call is not waiting.</summary>
    public LinkedListNode<OutgoingCall>? WaitQueueNode { get; set; }

    /// <summary>Whether the whole request was handed to the connection, so that the peer might have executed it.</summary>
    public bool WasSent { get; set; }

    /// <summary>Whether the call's outcome (reply, failure or cancellation) is decided, even if its task has not completed yet.</summary>
    public bool IsCompleted { get; private set; }

    public void RegisterCancellation(CancellationToken cancellationToken)
    {
        if (cancellationToken.CanBeCanceled)
            _cancellation = cancellationToken.UnsafeRegister(static (call, token) => ((OutgoingCall)call!).Cancel(token), this);
    }

    /// <summary>
    /// Claims the right to complete this call. Only the first caller gets true, and must complete the task after releasing the outbox's
    /// lock.
    /// </summary>
    public bool TryMarkCompleted()
    {
        if (IsCompleted)
            return false;
        IsCompleted = true;
        _cancellation.Unregister();
        return true;
    }

    private void Cancel(CancellationToken cancellationToken) => _outbox.Cancel(this, cancellationToken);
}
