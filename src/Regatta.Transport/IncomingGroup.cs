namespace Regatta.Transport;

/// <summary>A complete RPC request received from another node of the site.</summary>
/// <param name="Group">The id of the Raft group that it is addressed to.</param>
/// <param name="Id">The call id that the sender chose; the reply repeats it.</param>
internal readonly record struct IncomingRequest(long Group, uint Id, PeerMethod Method, byte[] Body)
{
    public long Cost => PeerNetworkOptions.CostOf(Body.Length);
}

/// <summary>
/// Queues the incoming requests of one Raft group and starts them in order on the thread pool; they then run concurrently. Thread-safe.
/// </summary>
/// <param name="start">Starts handling a request and returns without waiting for its completion. Must not throw.</param>
internal sealed class IncomingGroup(Action<IncomingRequest> start) : IThreadPoolWorkItem
{
    private readonly Lock _gate = new();
    private readonly Queue<IncomingRequest> _requests = new();
    private bool _isStarting;
    private long _bytes;

    /// <summary>Bytes of requests that have no reply yet.</summary>
    public long Bytes => Interlocked.Read(ref _bytes);

    public void Add(IncomingRequest request)
    {
        Interlocked.Add(ref _bytes, request.Cost);
        lock (_gate)
        {
            _requests.Enqueue(request);
            if (_isStarting)
                return;
            _isStarting = true;
        }

        ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: false);
    }

    public void Leave(IncomingRequest request) => Interlocked.Add(ref _bytes, -request.Cost);

    void IThreadPoolWorkItem.Execute()
    {
        while (true)
        {
            IncomingRequest request;
            lock (_gate)
            {
                if (!_requests.TryDequeue(out request))
                {
                    _isStarting = false;
                    return;
                }
            }

            start(request);
        }
    }
}
