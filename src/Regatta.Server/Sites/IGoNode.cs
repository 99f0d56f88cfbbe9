using Regatta.Replication.Feed;
using Regatta.Replication.Pull;

namespace Regatta.Server.Sites;

/// <summary>
/// A client for one node of a leader site that runs Go Regatta. A failed call throws a <see cref="LeaderSiteException"/>. Thread-safe.
/// </summary>
internal interface IGoNode
{
    /// <summary>Asks the node for the id of the Raft shard that currently stores the table.</summary>
    Task<long> ShardAsync(string table, CancellationToken cancellationToken);

    /// <summary>A table's changes from a position up to the node's revision at the time of the call.</summary>
    IAsyncEnumerable<PulledItem> ChangesAsync(string table, FeedPosition position, CancellationToken cancellationToken);

    /// <summary>The chunks of a table's snapshot.</summary>
    IAsyncEnumerable<ReadOnlyMemory<byte>> SnapshotAsync(string table, CancellationToken cancellationToken);
}
