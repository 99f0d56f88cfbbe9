using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.RaftLog.Log;

namespace Regatta.Tables.Apply;

/// <summary>
/// Holds the pending requests for a read-only view of a table at a given revision. The applier ends its batch after the first Raft entry
/// that reaches the revision and opens the view there, so that all nodes return the same content.
/// </summary>
/// <remarks>
/// The node's limit on concurrent requests bounds the number of waiters. <see cref="OpenAsync"/>, <see cref="Shorten"/> and
/// <see cref="Serve"/> must not run concurrently; all other members may be called from any thread.
/// </remarks>
internal sealed class ViewRequests(ITableStore store)
{
    private readonly Lock _gate = new();
    private readonly PriorityQueue<TaskCompletionSource<ExactView?>, long> _waiting = new();
    private int _count;
    private Exception? _failure;

    /// <summary>Whether any request is pending. Lock-free, because the applier checks this for every batch.</summary>
    public bool Any => Volatile.Read(ref _count) > 0;

    /// <summary>
    /// Opens a view once the table reaches the given revision. Must be called between two batches of the applier, so that the table cannot
    /// pass the revision while the request is being queued.
    /// </summary>
    /// <returns>The view, which the caller disposes; or null if the table is already past the requested revision.</returns>
    public async ValueTask<ExactView?> OpenAsync(long revision, CancellationToken cancellationToken)
    {
        cancellationToken.ThrowIfCancellationRequested();
        long applied = store.Applied.Revision;
        if (applied > revision)
            return null;
        TaskCompletionSource<ExactView?> waiter = new(TaskCreationOptions.RunContinuationsAsynchronously);
        lock (_gate)
        {
            if (_failure is not null)
                throw _failure;
            if (applied < revision)
            {
                _waiting.Enqueue(waiter, revision);
                Volatile.Write(ref _count, _waiting.Count);
            }
        }

        if (applied == revision)
            Open(waiter);
        await using CancellationTokenRegistration registration = cancellationToken.UnsafeRegister(
            _ => Cancel(waiter, cancellationToken), null);
        return await waiter.Task.ConfigureAwait(false);
    }

    /// <summary>
    /// Truncates a batch after the first entry that reaches a requested revision, so that a view can be opened before later entries are
    /// applied.
    /// </summary>
    /// <param name="entries">The entries after the applied index, in order.</param>
    /// <exception cref="InvalidDataException">An entry is malformed.</exception>
    public void Shorten(List<StoredEntry> entries)
    {
        long due;
        lock (_gate)
        {
            if (!_waiting.TryPeek(out _, out due))
                return;
        }

        long revision = store.Applied.Revision;
        for (int i = 0; i < entries.Count; i++)
        {
            if (!entries[i].IsConfiguration)
                revision = new EntryReader(entries[i].Payload).RevisionAfter(store.Applied.Incarnation, revision);
            if (revision >= due)
            {
                entries.RemoveRange(i + 1, entries.Count - i - 1);
                return;
            }
        }
    }

    /// <summary>
    /// Opens a view for each request whose revision the table has reached. Call <see cref="Shorten"/> before applying a batch of Raft
    /// entries, and this method afterwards.
    /// </summary>
    public void Serve()
    {
        while (TakeDue(store.Applied.Revision) is { } waiter)
            Open(waiter);
    }

    /// <summary>
    /// Fails all pending and future requests with <paramref name="failure"/>. Called when no more entries will be applied.
    /// </summary>
    public void Fail(Exception failure)
    {
        TaskCompletionSource<ExactView?>[] waiters;
        lock (_gate)
        {
            _failure ??= failure;
            waiters = [.. _waiting.UnorderedItems.Select(static item => item.Element)];
            _waiting.Clear();
            Volatile.Write(ref _count, 0);
        }

        foreach (TaskCompletionSource<ExactView?> waiter in waiters)
            waiter.TrySetException(failure);
    }

    private TaskCompletionSource<ExactView?>? TakeDue(long reached)
    {
        lock (_gate)
        {
            if (!_waiting.TryPeek(out TaskCompletionSource<ExactView?>? waiter, out long due) || due > reached)
                return null;
            _waiting.Dequeue();
            Volatile.Write(ref _count, _waiting.Count);
            return waiter;
        }
    }

    private void Open(TaskCompletionSource<ExactView?> waiter)
    {
        try
        {
            ExactView view = new(store.OpenView(), store.Applied.Chain);
            // If the request was cancelled meanwhile, nobody else will dispose the view.
            if (!waiter.TrySetResult(view))
                view.Dispose();
        }
        catch (Exception e)
        {
            waiter.TrySetException(e);
        }
    }

    private void Cancel(TaskCompletionSource<ExactView?> waiter, CancellationToken cancellationToken)
    {
        lock (_gate)
        {
            _waiting.Remove(waiter, out _, out _);
            Volatile.Write(ref _count, _waiting.Count);
        }

        waiter.TrySetCanceled(cancellationToken);
    }
}
