using Google.Protobuf;

namespace Regatta.Api.Transport;

/// <summary>
/// Limits the bytes that calls keep while they wait for memory. One message too many displaces the oldest. Refusing the newest would let a
/// few stalled uploads block all large requests. Thread-safe.
/// </summary>
internal sealed class WaitingMessages(long maxBytes)
{
    private readonly LinkedList<Entry> _messages = [];

    // The number of waiting messages that contain each shared part.
    private readonly Dictionary<ByteString, int> _sharers = new(ReferenceEqualityComparer.Instance);
    private long _bytes;

    /// <summary>Counts a message while its call waits.</summary>
    /// <param name="shared">A part of the message that other messages may contain too. It counts only once.</param>
    /// <param name="wait">Must end soon after the given task completes, which means that the message was displaced.</param>
    public async Task TrackAsync(long bytes, ByteString shared, Func<Task, Task> wait)
    {
        TaskCompletionSource displaced = new(TaskCreationOptions.RunContinuationsAsynchronously);
        LinkedListNode<Entry> entry = new(new(bytes - shared.Length, shared, displaced));
        lock (_messages)
        {
            if (bytes > 0)
                Add(entry);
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

    private void Add(LinkedListNode<Entry> entry)
    {
        _messages.AddLast(entry);
        (long own, ByteString shared, _) = entry.Value;
        int others = _sharers.GetValueOrDefault(shared);
        _sharers[shared] = others + 1;
        _bytes += own + (others == 0 ? shared.Length : 0);
    }

    private void Remove(LinkedListNode<Entry> entry)
    {
        if (entry.List is null)
            return;
        _messages.Remove(entry);
        (long own, ByteString shared, TaskCompletionSource displaced) = entry.Value;
        _bytes -= own;
        if (--_sharers[shared] == 0 && _sharers.Remove(shared))
            _bytes -= shared.Length;
        displaced.SetResult();
    }

    private readonly record struct Entry(long OwnBytes, ByteString Shared, TaskCompletionSource Displaced);
}
