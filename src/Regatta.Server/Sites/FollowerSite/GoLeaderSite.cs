using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>Gets the changes and snapshots of tables from a leader site that runs Go Regatta. Thread-safe.</summary>
/// <remarks>
/// Go Regatta's streams identify a table only by name, so they do not reveal that it was recreated. This class therefore asks the same node
/// for the table's shard id before opening a stream, and again before using its data. Shard ids only grow, so if both answers are the
/// expected id, the data belongs to that shard.
/// </remarks>
internal sealed class GoLeaderSite(
    IRemoteSites sites, ServedTables served, IGroupHost groups, NodeDirectory directory, ServerOptions options)
    : ILeaderSite, ISnapshotSource, IDisposable
{
    private readonly SemaphoreSlim _turns = new((int)options.ReplicationMaxRecoveries);

    public Task<LeaderSiteTables> TablesAsync(CancellationToken cancellationToken) => sites.TablesAsync(cancellationToken);

    public async IAsyncEnumerable<PulledItem> PullAsync(
        string table, FeedPosition position, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        (ServedTable here, IGoNode node) = (Find(table, position.Incarnation), sites.GoNode);
        // In Go Regatta, a changed shard id means that the table was recreated. Before reporting that, confirm that the leader site runs Go
        // Regatta, whose table list has a null History. If it does not run Go Regatta, open the stream anyway: the caller will notice from
        // the responses, and stop replicating the table.
        if (await FindOtherShardAsync(node, here, cancellationToken) is { } other && (await TablesAsync(cancellationToken)).History is null)
            throw other;
        await foreach (PulledItem item in node.ChangesAsync(table, position, cancellationToken))
        {
            if (item.Incarnation is null)
                await ThrowIfOtherShardAsync(node, here, cancellationToken);
            yield return item;
        }
    }

    public Task<bool> BreakAsync(string table, Guid history, long above, CancellationToken cancellationToken) => Task.FromResult(false);

    public async Task<InstallCommand> StageAsync(
        ITableGroup group, string table, Incarnation incarnation, long leastRevision, CancellationToken cancellationToken)
    {
        await _turns.WaitAsync(cancellationToken);
        try
        {
            await using ITableFiles files = await BuildAsync(Find(table, incarnation), cancellationToken);
            return await groups.StageFilesAsync(group.GroupId, files, leastRevision, copied: null, cancellationToken);
        }
        catch (LeaderSiteException e)
        {
            throw new IOException(e.Message, e);
        }
        finally
        {
            _turns.Release();
        }
    }

    /// <summary>
    /// Fetches a snapshot of a table from the leader site. It includes every write that was acknowledged before the call.
    /// </summary>
    /// <exception cref="LeaderSiteException">The leader site does not answer, or its table of that name is a different table.</exception>
    /// <exception cref="InvalidDataException">The snapshot is damaged or incomplete.</exception>
    /// <exception cref="IOException">The snapshot cannot be written to disk.</exception>
    public async Task<ReceivedSnapshot> SnapshotAsync(ServedTable table, CancellationToken cancellationToken)
    {
        ReceivedSnapshot snapshot =
            await ReceivedSnapshot.ReceiveAsync(ChunksAsync(), directory.ScratchPath, () => groups.DiskShortage, cancellationToken);
        if (snapshot.Revision is not null)
            return snapshot;
        snapshot.Dispose();
        throw new InvalidDataException("the leader site's snapshot is incomplete: it does not end with its revision");

        async IAsyncEnumerable<ReadOnlyMemory<byte>> ChunksAsync()
        {
            IGoNode node = sites.GoNode;
            await ThrowIfOtherShardAsync(node, table, cancellationToken);
            await foreach (ReadOnlyMemory<byte> chunk in node.SnapshotAsync(table.Name, cancellationToken))
                yield return chunk;
            await ThrowIfOtherShardAsync(node, table, cancellationToken);
        }
    }

    /// <summary>
    /// Gets a table's current revision from the leader site. The revision covers every write that was acknowledged before the call.
    /// </summary>
    /// <param name="known">
    /// A revision that this site already has. The method requests the changes after it, because the reply also carries the current
    /// revision.
    /// </param>
    /// <exception cref="LeaderSiteException">
    /// The leader site does not answer, or cannot send the changes after the known revision.
    /// </exception>
    public async Task<long> RevisionAsync(ServedTable table, long known, CancellationToken cancellationToken)
    {
        await foreach (PulledItem item in PullAsync(table.Name, new FeedPosition(known + 1, table.Incarnation, null), cancellationToken))
        {
            if (item.Item is FeedItem.Commands or FeedItem.End)
                return item.LeaderSiteRevision;
        }

        throw new LeaderSiteException(LeaderSiteFailure.Refused, $"the leader site does not send the changes after revision {known}");
    }

    public void Dispose() => _turns.Dispose();

    private static async Task<LeaderSiteException?> FindOtherShardAsync(IGoNode node, ServedTable table, CancellationToken token) =>
        await node.ShardAsync(table.Name, token) is var shard && shard == table.GoShard
            ? null
            : new LeaderSiteException(LeaderSiteFailure.Refused, shard > table.GoShard
                ? "the leader site has created the table again, or restored it; it is replaced here within replication.reconcile-interval"
                : $"the leader site has an older table of that name (shard {shard}) than this site (shard {table.GoShard}); if it was "
                    + "rebuilt, start the nodes of this site with empty data directories");

    private static async Task ThrowIfOtherShardAsync(IGoNode node, ServedTable table, CancellationToken token)
    {
        if (await FindOtherShardAsync(node, table, token) is { } other)
            throw other;
    }

    private async Task<ITableFiles> BuildAsync(ServedTable table, CancellationToken cancellationToken)
    {
        using ReceivedSnapshot snapshot = await SnapshotAsync(table, cancellationToken);
        long revision = snapshot.Revision!.Value;
        return await groups.BuildAsync(
            table.Incarnation, revision, epoch: default, snapshot.Pages(revision, cancellationToken).ToAsyncEnumerable(),
            cancellationToken);
    }

    private ServedTable Find(string name, Incarnation? incarnation) =>
        served.Snapshot.Find(name) is { } table && table.Incarnation == incarnation
            ? table
            : throw new TableClosedException($"Table '{name}' was deleted or replaced.");
}
