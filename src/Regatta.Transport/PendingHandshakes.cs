namespace Regatta.Transport;

/// <summary>
/// Limits the number of incoming connections that are still in the handshake, by closing the oldest. A real node completes its handshake in
/// a few round trips, so idle connections cannot lock it out. Thread-safe.
/// </summary>
internal sealed class PendingHandshakes(int most)
{
    private readonly Lock _gate = new();
    private readonly LinkedList<CancellationTokenSource> _pending = new();

    /// <param name="end">Cancelled to abort the handshake. The caller must not dispose it before calling <see cref="Leave"/>.</param>
    public LinkedListNode<CancellationTokenSource> Enter(CancellationTokenSource end)
    {
        lock (_gate)
        {
            if (_pending.Count >= most)
            {
                // CancelAsync runs the callbacks later, without the lock.
                _ = _pending.First!.Value.CancelAsync();
                _pending.RemoveFirst();
            }

            return _pending.AddLast(end);
        }
    }

    public void Leave(LinkedListNode<CancellationTokenSource> pending)
    {
        lock (_gate)
        {
            if (pending.List is not null)
                _pending.Remove(pending);
        }
    }
}
