using System.Buffers;

namespace Regatta.Transport;

/// <summary>
/// Writes the frames of an <see cref="Outbox"/> to its socket. Thread-safe.
/// </summary>
/// <remarks>
/// Any thread can write one batch without blocking. The connection's own thread does the rest, so a one-way message never waits for the
/// thread pool. Calls and replies do wait for it, because they share a system call that way.
/// </remarks>
internal sealed class PeerWriter(Outbox outbox, PeerSocket socket) : IThreadPoolWorkItem
{
    private const int MaxBatchBytes = 128 << 10;

    private readonly Lock _writeLock = new();
    private readonly ArrayBufferWriter<byte> _batch = new();

    // The connection's thread sleeps on this monitor, which does not spin (docs/design/architecture.md#threads-timers-and-memory).
    private readonly object _gate = new();
    private bool _isWakeRequested;
    private int _isScheduled;
    private volatile string? _stopReason;

    /// <summary>Makes the thread pool write the queued frames.</summary>
    public void Schedule()
    {
        if (Interlocked.Exchange(ref _isScheduled, 1) == 0)
            ThreadPool.UnsafeQueueUserWorkItem(this, preferLocal: false);
    }

    /// <summary>Starts to write the queued frames on this thread. Never blocks or throws.</summary>
    public void WriteNow()
    {
        if (!_writeLock.TryEnter())
        {
            WakeThread();
            return;
        }

        try
        {
            if (_stopReason is null && !TryWriteAll())
                WakeThread();
        }
        catch (Exception e)
        {
            Stop(e.Message);
        }
        finally
        {
            _writeLock.Exit();
        }
    }

    /// <summary>Runs on the connection's own thread. Once it has returned, no thread writes to the socket.</summary>
    /// <returns>Why the writer has stopped.</returns>
    public string Run()
    {
        while (true)
        {
            lock (_writeLock)
            {
                if (_stopReason is { } reason)
                    return reason;
                while (!TryWriteAll())
                    socket.Tcp.SendRemainder();
            }

            WaitForWakeRequest();
        }
    }

    public void Stop(string reason)
    {
        _stopReason ??= reason;
        WakeThread();
    }

    void IThreadPoolWorkItem.Execute()
    {
        Interlocked.Exchange(ref _isScheduled, 0);
        WriteNow();
    }

    /// <summary>Writes at most one batch. Returns false if more may be left. Call with the write lock held.</summary>
    private bool TryWriteAll()
    {
        if (socket.Tcp.HasRemainder)
            return false;
        _batch.ResetWrittenCount();
        while (_batch.WrittenCount < MaxBatchBytes && outbox.TryWrite(_batch, out int bytes))
        {
            TransportMetrics.PeerFrames.Add(1);
            TransportMetrics.PeerBytes.Add(bytes);
        }

        if (_batch.WrittenCount == 0)
            return true;
        TransportMetrics.PeerFlushes.Add(1);
        socket.Stream.Write(_batch.WrittenSpan);
        return _batch.WrittenCount < MaxBatchBytes && !socket.Tcp.HasRemainder;
    }

    private void WakeThread()
    {
        lock (_gate)
        {
            _isWakeRequested = true;
            Monitor.Pulse(_gate);
        }
    }

    private void WaitForWakeRequest()
    {
        lock (_gate)
        {
            while (!_isWakeRequested)
                Monitor.Wait(_gate);
            _isWakeRequested = false;
        }
    }
}
