using System.Collections.Concurrent;

namespace Regatta.Server.Lifecycle;

// A table that could not be opened is tried again only after a repair.
internal sealed partial class TableReconciler
{
    private readonly ConcurrentQueue<long> _repairedGroups = new();
    private readonly WakeAllSignal _reopenRequested = new();

    /// <summary>Starts a pass that opens the given group, unless it is open. Thread-safe.</summary>
    public void Reopen(long groupId)
    {
        _repairedGroups.Enqueue(groupId);
        _reopenRequested.Raise();
    }

    private void ClearRepairedFaults()
    {
        while (_repairedGroups.TryDequeue(out long groupId))
        {
            foreach (string name in _faults.Where(fault => fault.Value.GroupId == groupId).Select(static fault => fault.Key))
                _faults.TryRemove(name, out _);
        }
    }

    /// <returns>True if the catalogue only advanced. False after a repair, or if its revision went back or its epoch changed.</returns>
    private async Task<bool> WaitForWorkAsync(CancellationToken cancellationToken)
    {
        Task reopenRequested = _reopenRequested.Next;
        if (!_repairedGroups.IsEmpty)
            return false;
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        Task<bool> changed = catalogue.WaitForChangeAsync(_seenCatalogueVersion, cancellation.Token);
        if (await Task.WhenAny(changed, reopenRequested) == changed)
            return await changed;
        await cancellation.CancelAsync();
        await ((Task)changed).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return false;
    }
}
