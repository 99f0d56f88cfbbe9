namespace Regatta.Api.Transport;

/// <summary>A set of connections that finds an idle one in amortized constant time. Not thread-safe.</summary>
/// <remarks>
/// Calls do not touch the queue. A search takes a connection with an open call out of it, and the end of its last call puts it back. So a
/// search never passes the same watcher twice.
/// </remarks>
/// <param name="minIdleTime">How long a connection must have had no call to be idle.</param>
internal sealed class IdleConnectionQueue(TimeSpan minIdleTime, TimeProvider time)
{
    // Sorted by ConnectionSlot.QueuedAt.
    private readonly LinkedList<ClientConnection> _queue = [];

    /// <summary>The connections in the set, including those that are out of the queue.</summary>
    public int Count { get; private set; }

    public void Add(ClientConnection connection)
    {
        Count++;
        MoveToEnd(connection);
    }

    public void Remove(ClientConnection connection)
    {
        Count--;
        connection.Slot.QueueNode.List?.Remove(connection.Slot.QueueNode);
    }

    public void MoveToEnd(ClientConnection connection)
    {
        ConnectionSlot slot = connection.Slot;
        slot.QueueNode.List?.Remove(slot.QueueNode);
        slot.QueuedAt = time.GetTimestamp();
        _queue.AddLast(slot.QueueNode);
    }

    public ClientConnection? FindIdle()
    {
        long now = time.GetTimestamp();
        while (_queue.First?.Value is { } oldest && time.GetElapsedTime(oldest.Slot.QueuedAt, now) >= minIdleTime)
        {
            // Read this first: a call is pending before it stops being a starting one.
            bool hasStartingCalls = oldest.HasStartingCalls;
            if (oldest.TryRequeueAfterLastCall())
                _queue.RemoveFirst();
            else if (hasStartingCalls || time.GetElapsedTime(oldest.LastCallAt, now) < minIdleTime)
                MoveToEnd(oldest);
            else
                return oldest;
        }

        return null;
    }
}
