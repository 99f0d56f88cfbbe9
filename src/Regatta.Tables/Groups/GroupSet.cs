using System.Collections.Concurrent;
using System.Diagnostics.CodeAnalysis;
using Regatta.Core;

namespace Regatta.Tables.Groups;

/// <summary>Thread-safe.</summary>
internal sealed class GroupSet
{
    private readonly ConcurrentDictionary<long, GroupSlot> _slots = new();

    public IEnumerable<GroupSlot> Slots => _slots.Select(static pair => pair.Value);

    public IEnumerable<TableGroup> Running => Slots.Select(static slot => slot.Group?.Current).OfType<TableGroup>();

    public TableGroup? Find(long groupId) => _slots.GetValueOrDefault(groupId)?.Group?.Current;

    public bool TryGetSlot(long groupId, [NotNullWhen(true)] out GroupSlot? slot) => _slots.TryGetValue(groupId, out slot);

    /// <exception cref="TableClosedException">The group is not running on this node.</exception>
    public GroupSlot GetRunningSlot(long groupId)
    {
        if (_slots.GetValueOrDefault(groupId) is not { Group: not null } slot)
            throw NotRunningError(groupId);
        return slot;
    }

    /// <summary>Creates the slot if necessary. The caller must release its <c>LifecycleLock</c>.</summary>
    public async Task<GroupSlot> LockAsync(long groupId, CancellationToken cancellationToken)
    {
        while (true)
        {
            GroupSlot slot = _slots.GetOrAdd(groupId, static _ => new GroupSlot());
            await slot.LifecycleLock.WaitAsync(cancellationToken).ConfigureAwait(false);
            if (_slots.GetValueOrDefault(groupId) == slot)
                return slot;
            slot.LifecycleLock.Release();
        }
    }

    /// <summary>The caller must hold the group's lock (see <c>LockAsync</c>).</summary>
    public void Remove(long groupId) => _slots.TryRemove(groupId, out _);

    public static TableClosedException NotRunningError(long groupId) => new($"Group {groupId} does not run on this node.");
}
