using System.Collections.Immutable;

namespace Regatta.Tables.Site;

/// <summary>Thread-safe.</summary>
public interface ISiteMembership
{
    /// <summary>
    /// Returns the highest group id of any table, or null if some table is not running on this node. Set by the layer that manages tables.
    /// </summary>
    Func<long?> GetLastGroupId { get; set; }

    /// <summary>Whether this node has been removed from the site, and so no longer receives changes.</summary>
    bool IsRemoved { get; }

    /// <summary>Completes when this node has been removed from the site and no group needs it any more. The node then stops.</summary>
    Task Decommissioned { get; }

    /// <summary>This node's view of the site's members, ordered by id. Includes nodes that are leaving.</summary>
    ImmutableArray<MemberNode> Nodes { get; }

    /// <summary>Adds a node, or changes an existing node's address. Idempotent, and can be called on any node.</summary>
    /// <param name="address">The HOST:PORT at which the other nodes reach the node.</param>
    /// <returns>Null on success; a new node then joins as soon as it runs. Otherwise the reason why the change was refused.</returns>
    /// <exception cref="OperationCanceledException">The call was cancelled, but the change might still take effect.</exception>
    /// <exception cref="TimeoutException">No leader confirmed the change in time, but it might still take effect.</exception>
    Task<string?> AddAsync(int id, string address, CancellationToken cancellationToken);

    /// <summary>Removes a node, even one that is permanently down. Idempotent, and can be called on any node.</summary>
    /// <returns>
    /// Null if the removal was accepted; <see cref="Nodes"/> shows when the node has left. Otherwise the reason why it was refused.
    /// </returns>
    /// <exception cref="OperationCanceledException">The call was cancelled, but the change might still take effect.</exception>
    /// <exception cref="TimeoutException">No leader confirmed the change in time, but it might still take effect.</exception>
    Task<string?> RemoveAsync(int id, CancellationToken cancellationToken);

    /// <summary>Returns why a change would be refused, as this node sees the site, or null. Changes nothing.</summary>
    /// <param name="address">The address of a node to add, or empty for a removal.</param>
    Task<string?> CheckChangeAsync(int id, string address, CancellationToken cancellationToken);
}
