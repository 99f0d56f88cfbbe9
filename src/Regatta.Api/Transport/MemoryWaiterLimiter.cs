using Google.Protobuf;

namespace Regatta.Api.Transport;

/// <summary>
/// Limits the bytes that calls keep while they wait for memory. One message too many displaces the oldest. Refusing the newest would let a
/// few stalled uploads block all large requests. Thread-safe.
/// </summary>
internal sealed class MemoryWaiterLimiter(long maxBytes)
{
    private readonly LinkedList<MemoryWaiter> _waiters = [];

    // The number of waiting messages that contain each shared part.
    private readonly Dictionary<ByteString, int> _sharedPayloadRefCounts = new(ReferenceEqualityComparer.Instance);
    private long _retainedBytes;

    /// <summary>Counts a message while its call waits.</summary>
    /// <param name="sharedPart">A part of the message that other messages may contain too. It counts only once.</param>
    /// <param name="wait">Must end soon after the given task completes, which means that the message was displaced.</param>
    public async Task TrackAsync(long bytes, ByteString sharedPart, Func<Task, Task> wait)
    {
        TaskCompletionSource displaced = new(TaskCreationOptions.RunContinuationsAsynchronously);
        LinkedListNode<MemoryWaiter> entry = new(new(bytes - sharedPart.Length, sharedPart, displaced));
        lock (_waiters)
        {
            if (bytes > 0)
                Add(entry);
            while (_retainedBytes > maxBytes && _waiters.Count > 1)
                Remove(_waiters.First!);
        }

        try
        {
            await wait(displaced.Task);
        }
        finally
        {
            lock (_waiters)
                Remove(entry);
        }
    }

    private void Add(LinkedListNode<MemoryWaiter> entry)
    {
        _waiters.AddLast(entry);
        (long exclusiveBytes, ByteString sharedPart, _) = entry.Value;
        int refCount = _sharedPayloadRefCounts.GetValueOrDefault(sharedPart);
        _sharedPayloadRefCounts[sharedPart] = refCount + 1;
        _retainedBytes += exclusiveBytes + (refCount == 0 ? sharedPart.Length : 0);
    }

    private void Remove(LinkedListNode<MemoryWaiter> entry)
    {
        if (entry.List is null)
            return;
        _waiters.Remove(entry);
        (long exclusiveBytes, ByteString sharedPart, TaskCompletionSource displaced) = entry.Value;
        _retainedBytes -= exclusiveBytes;
        if (--_sharedPayloadRefCounts[sharedPart] == 0 && _sharedPayloadRefCounts.Remove(sharedPart))
            _retainedBytes -= sharedPart.Length;
        displaced.SetResult();
    }

    private readonly record struct MemoryWaiter(long ExclusiveBytes, ByteString SharedPayload, TaskCompletionSource EvictedSignal);
}
