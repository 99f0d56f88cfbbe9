using System.Collections.Immutable;

namespace Regatta.Tables.Site;

/// <summary>Lists, adds and removes the nodes of a running site. Thread-safe.</summary>
public interface ISiteMembership
{
    /// <summary>
    /// Greatest id of the tables' groups; null: not every table runs on this node. To be set by the layer that knows the tables.
    /// </summary>
    Func<long?> LastGroup { get; set; }

    /// <summary>This node was removed from the site: it gets no changes any more.</summary>
    bool IsRemoved { get; }

    /// <summary>Completes when no group needs this node any more. The node then stops.</summary>
    Task Dismissed { get; }

    /// <summary>The site's nodes as this one knows them, also those that are leaving; ascending by id.</summary>
    ImmutableArray<MemberNode> Nodes { get; }

    /// <summary>Adds a node, or gives one another address. Can be called on any node, and repeated.</summary>
    /// <param name="address">HOST:PORT for the other nodes.</param>
    /// <returns>Null: done; a new node joins as soon as it runs. Otherwise why not, and nothing was changed.</returns>
    /// <exception cref="OperationCanceledException">The change may still be made.</exception>
    /// <exception cref="TimeoutException">No leader has confirmed the change in time. It may still be made.</exception>
    Task<string?> AddAsync(int id, string address, CancellationToken cancellationToken);

    /// <summary>Removes a node, which may be lost. Can be called on any node, and repeated.</summary>
    /// <returns>
    /// Null: the other nodes go on without it, and <see cref="Nodes"/> shows when it has left. Otherwise why not, and nothing was changed.
    /// </returns>
    /// <exception cref="OperationCanceledException">The change may still be made.</exception>
    /// <exception cref="TimeoutException">No leader has confirmed the change in time. It may still be made.</exception>
    Task<string?> RemoveAsync(int id, CancellationToken cancellationToken);
}
