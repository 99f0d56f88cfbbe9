using System.Collections.Concurrent;
using System.Diagnostics.CodeAnalysis;
using Regatta.Core;

namespace Regatta.Tables.Groups;

/// <summary>Finds the groups of this node by their ids. Thread-safe.</summary>
internal sealed class GroupSet
{
    private readonly ConcurrentDictionary<long, GroupSlot> _slots = new();

    public IEnumerable<GroupSlot> Slots => _slots.Select(static pair => pair.Value);

    public IEnumerable<TableGroup> Running => Slots.Select(static slot => slot.Group?.Current).OfType<TableGroup>();

    /// <summary>Returns the group with the given id, or null if it is not running on this node.</summary>
    public TableGroup? Find(long groupId) => _slots.GetValueOrDefault(groupId)?.Group?.Current;

    public bool TryGetSlot(long groupId, [NotNullWhen(true)] out GroupSlot? slot) => _slots.TryGetValue(groupId, out slot);

    /// <exception cref="TableClosedException">The group does not run here.</exception>
    public GroupSlot RunningSlot(long groupId) =>
        _slots.GetValueOrDefault(groupId) is { Group: not null } slot ? slot : throw NotRunning(groupId);

    /// <summary>Gets or creates a group's slot, and locks it. The caller must release the lock.</summary>
    public async Task<GroupSlot> LockAsync(long groupId, CancellationToken cancellationToken)
    {
        while (true)
        {
            GroupSlot slot = _slots.GetOrAdd(groupId, static _ => new GroupSlot());
            await slot.Lock.WaitAsync(cancellationToken).ConfigureAwait(false);
            if (_slots.GetValueOrDefault(groupId) == slot)
                return slot;
            slot.Lock.Release();
        }
    }

    /// <summary>Forgets a dropped group. The caller holds the lock of its slot.</summary>
    public void Remove(long groupId) => _slots.TryRemove(groupId, out _);

    public static TableClosedException NotRunning(long groupId) => new($"Group {groupId} does not run on this node.");
}
