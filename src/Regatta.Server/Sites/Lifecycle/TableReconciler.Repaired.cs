using System.Collections.Concurrent;

namespace Regatta.Server.Sites.Lifecycle;

// A table that could not be opened is tried again only after a repair.
internal sealed partial class TableReconciler
{
    private readonly ConcurrentQueue<long> _repaired = new();
    private readonly Signal _reopened = new();

    /// <summary>Starts a pass that opens the given group, unless it is open. Thread-safe.</summary>
    public void Reopen(long groupId)
    {
        _repaired.Enqueue(groupId);
        _reopened.Raise();
    }

    private void ForgetRepaired()
    {
        while (_repaired.TryDequeue(out long groupId))
        {
            foreach (string name in _faults.Where(fault => fault.Value.GroupId == groupId).Select(static fault => fault.Key))
                _faults.TryRemove(name, out _);
        }
    }

    /// <returns>True if the catalogue only advanced. False after a repair, or if its revision went back or its epoch changed.</returns>
    private async Task<bool> WaitForWorkAsync(CancellationToken cancellationToken)
    {
        Task reopened = _reopened.Next;
        if (!_repaired.IsEmpty)
            return false;
        using CancellationTokenSource waiting = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        Task<bool> changed = catalogue.WaitForChangeAsync(_seen, waiting.Token);
        if (await Task.WhenAny(changed, reopened) == changed)
            return await changed;
        await waiting.CancelAsync();
        await ((Task)changed).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        return false;
    }
}
