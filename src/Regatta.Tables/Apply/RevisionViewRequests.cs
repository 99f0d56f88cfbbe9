using Regatta.Core;
using Regatta.Core.Codecs;
using Regatta.RaftLog.Log;

namespace Regatta.Tables.Apply;

/// <summary>
/// Holds the pending requests for a read-only view of a table at a given revision. The applier ends its batch after the first Raft entry
/// that reaches the revision and opens the view there, so that all nodes return the same content.
/// </summary>
/// <remarks>
/// The node's limit on concurrent requests bounds the number of waiters. <see cref="OpenAsync"/>,
/// <see cref="TruncateBatchAtRequestedRevision"/> and <see cref="OpenDueViews"/> must not run concurrently; all other members may be called
/// from any thread.
/// </remarks>
internal sealed class RevisionViewRequests(ITableStore store)
{
    private readonly Lock _gate = new();
    private readonly PriorityQueue<TaskCompletionSource<ViewWithChainHash?>, long> _waitersByRevision = new();
    private int _waiterCount;
    private Exception? _failure;

    /// <summary>Lock-free, because the applier checks this for every batch.</summary>
    public bool HasPending => Volatile.Read(ref _waiterCount) > 0;

    /// <summary>
    /// Must be called between two batches of the applier, so that the table cannot pass the revision while the request is being queued.
    /// </summary>
    /// <returns>The view, which the caller disposes; or null if the table is already past the requested revision.</returns>
    public async ValueTask<ViewWithChainHash?> OpenAsync(long revision, CancellationToken cancellationToken)
    {
        cancellationToken.ThrowIfCancellationRequested();
        long appliedRevision = store.Applied.Revision;
        if (appliedRevision > revision)
            return null;
        TaskCompletionSource<ViewWithChainHash?> waiter = new(TaskCreationOptions.RunContinuationsAsynchronously);
        lock (_gate)
        {
            if (_failure is not null)
                throw _failure;
            if (appliedRevision < revision)
            {
                _waitersByRevision.Enqueue(waiter, revision);
                Volatile.Write(ref _waiterCount, _waitersByRevision.Count);
            }
        }

        if (appliedRevision == revision)
            CompleteWithView(waiter);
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
    public void TruncateBatchAtRequestedRevision(List<StoredEntry> entries)
    {
        long targetRevision;
        lock (_gate)
        {
            if (!_waitersByRevision.TryPeek(out _, out targetRevision))
                return;
        }

        long revision = store.Applied.Revision;
        for (int i = 0; i < entries.Count; i++)
        {
            if (!entries[i].IsConfiguration)
                revision = new EntryReader(entries[i].Payload).GetMaxRevisionAfter(store.Applied.Incarnation, revision);
            if (revision >= targetRevision)
            {
                entries.RemoveRange(i + 1, entries.Count - i - 1);
                return;
            }
        }
    }

    /// <summary>
    /// Call <see cref="TruncateBatchAtRequestedRevision"/> before applying a batch of Raft entries, and this method afterwards.
    /// </summary>
    public void OpenDueViews()
    {
        while (TakeDue(store.Applied.Revision) is { } waiter)
            CompleteWithView(waiter);
    }

    /// <summary>Fails all pending and future requests with <paramref name="failure"/>.</summary>
    public void Fail(Exception failure)
    {
        TaskCompletionSource<ViewWithChainHash?>[] waiters;
        lock (_gate)
        {
            _failure ??= failure;
            waiters = [.. _waitersByRevision.UnorderedItems.Select(static item => item.Element)];
            _waitersByRevision.Clear();
            Volatile.Write(ref _waiterCount, 0);
        }

        foreach (TaskCompletionSource<ViewWithChainHash?> waiter in waiters)
            waiter.TrySetException(failure);
    }

    private TaskCompletionSource<ViewWithChainHash?>? TakeDue(long appliedRevision)
    {
        lock (_gate)
        {
            if (!_waitersByRevision.TryPeek(out TaskCompletionSource<ViewWithChainHash?>? waiter, out long targetRevision)
                || targetRevision > appliedRevision)
                return null;
            _waitersByRevision.Dequeue();
            Volatile.Write(ref _waiterCount, _waitersByRevision.Count);
            return waiter;
        }
    }

    private void CompleteWithView(TaskCompletionSource<ViewWithChainHash?> waiter)
    {
        try
        {
            ViewWithChainHash view = new(store.OpenView(), store.Applied.Chain);
            // If the request was cancelled meanwhile, nobody else will dispose the view.
            if (!waiter.TrySetResult(view))
                view.Dispose();
        }
        catch (Exception e)
        {
            waiter.TrySetException(e);
        }
    }

    private void Cancel(TaskCompletionSource<ViewWithChainHash?> waiter, CancellationToken cancellationToken)
    {
        lock (_gate)
        {
            _waitersByRevision.Remove(waiter, out _, out _);
            Volatile.Write(ref _waiterCount, _waitersByRevision.Count);
        }

        waiter.TrySetCanceled(cancellationToken);
    }
}
