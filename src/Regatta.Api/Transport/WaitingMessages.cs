namespace Regatta.Api.Transport;

/// <summary>
/// Limits the bytes that calls keep while they wait for memory. One message too many displaces the oldest. Refusing the newest would let a
/// few stalled uploads block all large requests. Thread-safe.
/// </summary>
internal sealed class WaitingMessages(long maxBytes)
{
    private readonly LinkedList<(long Bytes, TaskCompletionSource Displaced)> _messages = [];
    private long _bytes;

    /// <summary>Counts a message while its call waits.</summary>
    /// <param name="wait">Must end soon after the given task completes, which means that the message was displaced.</param>
    public async Task TrackAsync(long bytes, Func<Task, Task> wait)
    {
        TaskCompletionSource displaced = new(TaskCreationOptions.RunContinuationsAsynchronously);
        LinkedListNode<(long Bytes, TaskCompletionSource Displaced)> entry = new((bytes, displaced));
        lock (_messages)
        {
            if (bytes > 0)
                _messages.AddLast(entry);
            _bytes += bytes;
            while (_bytes > maxBytes && _messages.Count > 1)
                Remove(_messages.First!);
        }

        try
        {
            await wait(displaced.Task);
        }
        finally
        {
            lock (_messages)
                Remove(entry);
        }
    }

    private void Remove(LinkedListNode<(long Bytes, TaskCompletionSource Displaced)> entry)
    {
        if (entry.List is null)
            return;
        _messages.Remove(entry);
        _bytes -= entry.Value.Bytes;
        entry.Value.Displaced.SetResult();
    }
}
