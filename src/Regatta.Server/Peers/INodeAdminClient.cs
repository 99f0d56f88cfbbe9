using System.Collections.Immutable;
using Regatta.Protocol.V1;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Peers;

/// <summary>
/// Sends administrative requests to any node of the site, including this one. The requests cover table hashes, addresses, limits and
/// leadership transfer. Expected failures are returned, not thrown. All members are thread-safe.
/// </summary>
internal interface INodeAdminClient
{
    /// <summary>Ids of all nodes of the site, ascending.</summary>
    ImmutableArray<long> Members { get; }

    /// <summary>
    /// Asks a node to hash its copy of a table (see <see cref="TableHashing.HashAsync"/>). Returns a failure if the node cannot be reached.
    /// Cancelling the call also stops the hashing on that node.
    /// </summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    /// <param name="revision">The revision at which to hash. Use 0 only for an empty table.</param>
    Task<ReplicaHashes> HashAsync(long nodeId, ServedTable table, long revision, CancellationToken deadline);

    /// <summary>
    /// Like <see cref="HashAsync"/>, but returns only the hash of the table's history. See <see cref="TableHashing.GetChainHashAsync"/>.
    /// </summary>
    Task<ReplicaHashes> GetChainHashAsync(long nodeId, ServedTable table, long revision, CancellationToken deadline);

    /// <summary>
    /// Asks a node for its addresses. If it does not answer quickly, returns only the addresses known from the configuration.
    /// </summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    Task<Member> DescribeAsync(long nodeId, CancellationToken deadline);

    /// <summary>How many tables a node can open; <see cref="int.MaxValue"/> if it does not answer quickly.</summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    Task<int> GetMaxTablesAsync(long nodeId, CancellationToken deadline);

    /// <summary>
    /// Asks a node for the highest revision that the table is known to have reached by the given time. Returns 0 if the node does not know
    /// or does not answer quickly. A node that was down at that time reports too low a revision, so ask all nodes and use the highest
    /// answer.
    /// </summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    Task<long> GetRevisionAtAsync(long nodeId, ServedTable table, DateTimeOffset time, CancellationToken deadline);

    /// <summary>Can be called on any node.</summary>
    /// <param name="nodeId">One of <see cref="Members"/>.</param>
    /// <returns>Null on success, otherwise an error that says what went wrong and what to do.</returns>
    Task<ServerError?> MoveLeaderAsync(ServedTable table, long nodeId, CancellationToken deadline);
}
