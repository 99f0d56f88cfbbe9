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

    /// <summary>Streams a table's changes, from the given position up to the node's revision at the time of the call.</summary>
    IAsyncEnumerable<PulledItem> ChangesAsync(string table, FeedPosition position, CancellationToken cancellationToken);

    /// <summary>Streams a snapshot of a table in chunks.</summary>
    IAsyncEnumerable<ReadOnlyMemory<byte>> SnapshotAsync(string table, CancellationToken cancellationToken);
}
