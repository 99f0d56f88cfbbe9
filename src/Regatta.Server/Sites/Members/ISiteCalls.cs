using System.Collections.Immutable;
using Regatta.Protocol.V1;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Sites.Members;

/// <summary>
/// Administrative requests to any node of the site, including this one: table hashes, addresses, limits and leadership transfer. Expected
/// failures are results, not exceptions. All members are thread-safe.
/// </summary>
internal interface ISiteCalls
{
    /// <summary>Ids of all nodes of the site, ascending.</summary>
    ImmutableArray<long> Members { get; }

    /// <summary>
    /// A node's hashes of a table, see <see cref="TableHashing.HashAsync"/>. If the node cannot be reached, the result is a failure.
    /// Cancelling also stops the work on the other node.
    /// </summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    /// <param name="revision">The revision, at least 1; 0 for an empty table.</param>
    Task<NodeHashes> HashAsync(long nodeId, ServedTable table, long revision, CancellationToken deadline);

    /// <summary>
    /// Like <see cref="HashAsync"/>, but returns only the hash of the table's history. See <see cref="TableHashing.ChainAsync"/>.
    /// </summary>
    Task<NodeHashes> ChainAsync(long nodeId, ServedTable table, long revision, CancellationToken deadline);

    /// <summary>
    /// Asks a node for its addresses. If it does not answer quickly, returns only the addresses known from the configuration.
    /// </summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    Task<Member> DescribeAsync(long nodeId, CancellationToken deadline);

    /// <summary>How many tables a node can open; <see cref="int.MaxValue"/> if it does not answer quickly.</summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    Task<int> MostTablesAsync(long nodeId, CancellationToken deadline);

    /// <summary>
    /// Returns the last revision of a table that a node certainly had at the given time, or 0 if the node does not know or does not answer
    /// quickly. A node that was down at that time reports too low a revision, so use the highest answer of all nodes.
    /// </summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    Task<long> RevisionAtAsync(long nodeId, ServedTable table, DateTimeOffset time, CancellationToken deadline);

    /// <summary>Makes the given node the table's Raft leader. Can be called on any node.</summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    /// <returns>Null on success, otherwise an error that says what went wrong and what to do.</returns>
    Task<ServerError?> MoveLeaderAsync(ServedTable table, long nodeId, CancellationToken deadline);
}
