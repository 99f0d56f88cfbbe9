namespace Regatta.Transport;

/// <summary>
/// Limits the number of incoming connections that are still in the handshake. At the limit, the oldest one is closed, so that idle
/// connections cannot lock out a real node, which needs only a few round trips. Thread-safe.
/// </summary>
internal sealed class PendingHandshakes(int maxCount)
{
    private readonly Lock _gate = new();
    private readonly LinkedList<CancellationTokenSource> _pending = new();

    /// <param name="cancellation">
    /// The source to cancel if the new handshake must be aborted later. Do not dispose it before calling <see cref="Leave"/>.
    /// </param>
    public LinkedListNode<CancellationTokenSource> Enter(CancellationTokenSource cancellation)
    {
        lock (_gate)
        {
            if (_pending.Count >= maxCount)
            {
                // Use CancelAsync, so that the cancellation callbacks do not run under this lock.
                _ = _pending.First!.Value.CancelAsync();
                _pending.RemoveFirst();
            }

            return _pending.AddLast(cancellation);
        }
    }

    public void Leave(LinkedListNode<CancellationTokenSource> handshake)
    {
        lock (_gate)
        {
            if (handshake.List is not null)
                _pending.Remove(handshake);
        }
    }
}
