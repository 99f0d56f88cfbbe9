namespace Regatta.Transport;

/// <param name="Id">The call id that the sender chose; the reply repeats it.</param>
internal readonly record struct IncomingRequest(long Group, uint Id, PeerMethod Method, byte[] Body)
{
    public long FlowControlBytes => PeerNetworkOptions.GetFlowControlBytes(Body.Length);
}

/// <summary>
/// Queues the incoming requests of one Raft group and starts them in order on the thread pool; they then run concurrently. Thread-safe.
/// </summary>
/// <param name="dispatch">Starts handling a request and returns without waiting for its completion. Must not throw.</param>
internal sealed class GroupRequestQueue(Action<IncomingRequest> dispatch) : IThreadPoolWorkItem
{
    private readonly Lock _gate = new();
    private readonly Queue<IncomingRequest> _requests = new();
    private bool _isDispatching;
    private long _pendingBytes;

    /// <summary>Bytes of requests that have no reply yet.</summary>
    public long PendingBytes => Interlocked.Read(ref _pendingBytes);

    public void Add(IncomingRequest request)
    {
        Interlocked.Add(ref _pendingBytes, request.FlowControlBytes);
        lock (_gate)
        {
            _requests.Enqueue(request);
            if (_isDispatching)
                return;
            _isDispatching = true;
        }

        ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: false);
    }

    public void Release(IncomingRequest request) => Interlocked.Add(ref _pendingBytes, -request.FlowControlBytes);

    void IThreadPoolWorkItem.Execute()
    {
        while (true)
        {
            IncomingRequest request;
            lock (_gate)
            {
                if (!_requests.TryDequeue(out request))
                {
                    _isDispatching = false;
                    return;
                }
            }

            dispatch(request);
        }
    }
}
