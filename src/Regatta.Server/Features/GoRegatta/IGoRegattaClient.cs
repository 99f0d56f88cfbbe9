using Regatta.Replication.Feed;
using Regatta.Replication.Pull;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>Calls a single node. A failed call throws a <see cref="LeaderSiteException"/>. Thread-safe.</summary>
internal interface IGoRegattaClient
{
    Task<long> GetShardIdAsync(string table, CancellationToken cancellationToken);

    /// <summary>
    /// Streams a table's changes, from the given position up to the node's revision at the time of the call. Changes that this site cannot
    /// apply end the stream with <see cref="FeedItem.UseSnapshot"/>.
    /// </summary>
    IAsyncEnumerable<PulledItem> StreamChangesAsync(string table, FeedPosition position, CancellationToken cancellationToken);

    IAsyncEnumerable<ReadOnlyMemory<byte>> StreamSnapshotAsync(string table, CancellationToken cancellationToken);
}
