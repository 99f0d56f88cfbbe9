using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Storage.DataDirectory;
using Regatta.Tables;
using Regatta.Tables.Hosting;
using Regatta.Tables.Snapshots;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>Gets the changes and snapshots of tables from a leader site that runs Go Regatta. Thread-safe.</summary>
/// <remarks>
/// Go Regatta's streams identify a table only by name, so they do not reveal that it was recreated. This class therefore asks the same node
/// for the table's shard id before opening a stream, and again before using its data. Shard ids only grow, so if both answers are the
/// expected id, the data belongs to that shard.
/// </remarks>
internal sealed class GoLeaderSiteClient(
    IRemoteSiteClient sites, IGoRegattaSite goSite, ServedTables served, IGroupHost groups, NodeDirectory directory, ServerOptions options)
    : ILeaderSiteClient, ISnapshotSource, IDisposable
{
    private readonly SemaphoreSlim _snapshotFetchSlots = new((int)options.ReplicationMaxRecoveries);

    public Task<LeaderSiteTables> ListTablesAsync(CancellationToken cancellationToken) => sites.ListTablesAsync(cancellationToken);

    public async IAsyncEnumerable<PulledItem> PullAsync(
        string table, FeedPosition position, [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        ServedTable localTable = Find(table, position.Incarnation);
        IGoRegattaClient node = goSite.CurrentNode;
        // In Go Regatta, a changed shard id means that the table was recreated. Before reporting that, confirm that the leader site runs Go
        // Regatta, whose table list has a null HistoryId. If it does not, open the stream anyway: the caller will notice from
        // the responses, and stop replicating the table.
        LeaderSiteException? mismatch = await FindShardMismatchAsync(node, localTable, cancellationToken);
        if (mismatch is not null)
        {
            LeaderSiteTables remote = await ListTablesAsync(cancellationToken);
            if (remote.HistoryId is null)
                throw mismatch;
        }

        await foreach (PulledItem item in node.StreamChangesAsync(table, position, cancellationToken))
        {
            if (item.Incarnation is null)
                await ThrowIfShardDiffersAsync(node, localTable, cancellationToken);
            yield return item;
        }
    }

    public Task<bool> RequestHistoryBreakAsync(string table, Guid history, long aboveRevision, CancellationToken cancellationToken) =>
        Task.FromResult(false);

    public async Task<InstallCommand> DownloadAndStageAsync(
        ITableGroup group, string table, Incarnation incarnation, long minRevision, CancellationToken cancellationToken)
    {
        await _snapshotFetchSlots.WaitAsync(cancellationToken);
        try
        {
            await using ISnapshotFileSet files = await BuildFilesAsync(Find(table, incarnation), cancellationToken);
            return await groups.StageFilesAsync(group.GroupId, files, minRevision, sourceTable: null, cancellationToken);
        }
        catch (LeaderSiteException e)
        {
            throw new IOException(e.Message, e);
        }
        finally
        {
            _snapshotFetchSlots.Release();
        }
    }

    /// <summary>
    /// Fetches a snapshot of a table from the leader site. It includes every write that was acknowledged before the call.
    /// </summary>
    /// <exception cref="LeaderSiteException">The leader site does not answer, or its table of that name is a different table.</exception>
    /// <exception cref="InvalidDataException">The snapshot is damaged or incomplete.</exception>
    /// <exception cref="IOException">The snapshot cannot be written to disk.</exception>
    public async Task<ReceivedGoSnapshot> FetchSnapshotAsync(ServedTable table, CancellationToken cancellationToken)
    {
        ReceivedGoSnapshot snapshot =
            await ReceivedGoSnapshot.ReceiveAsync(ReadChunksAsync(), directory.ScratchPath, () => groups.DiskShortage, cancellationToken);
        if (snapshot.Revision is not null)
            return snapshot;
        snapshot.Dispose();
        throw new InvalidDataException("the leader site's snapshot is incomplete: it does not end with its revision");

        async IAsyncEnumerable<ReadOnlyMemory<byte>> ReadChunksAsync()
        {
            IGoRegattaClient node = goSite.CurrentNode;
            await ThrowIfShardDiffersAsync(node, table, cancellationToken);
            await foreach (ReadOnlyMemory<byte> chunk in node.StreamSnapshotAsync(table.Name, cancellationToken))
                yield return chunk;
            await ThrowIfShardDiffersAsync(node, table, cancellationToken);
        }
    }

    /// <summary>
    /// Gets a table's current revision from the leader site. The revision covers every write that was acknowledged before the call.
    /// </summary>
    /// <param name="localRevision">
    /// A revision that this site already has. The method requests the changes after it, because the reply also carries the current
    /// revision.
    /// </param>
    /// <exception cref="LeaderSiteException">
    /// The leader site does not answer, or cannot send the changes after the known revision.
    /// </exception>
    public async Task<long> GetRevisionAsync(ServedTable table, long localRevision, CancellationToken cancellationToken)
    {
        await foreach (PulledItem item in
            PullAsync(table.Name, new FeedPosition(localRevision + 1, table.Incarnation, null), cancellationToken))
        {
            if (item.Item is FeedItem.Commands or FeedItem.CaughtUp)
                return item.LeaderSiteRevision;
        }

        throw new LeaderSiteException(
            LeaderSiteFailure.Refused, $"the leader site does not send the changes after revision {localRevision}");
    }

    public void Dispose() => _snapshotFetchSlots.Dispose();

    private static async Task<LeaderSiteException?> FindShardMismatchAsync(
        IGoRegattaClient node, ServedTable table, CancellationToken token)
    {
        long shard = await node.GetShardIdAsync(table.Name, token);
        if (shard == table.GoShardId)
            return null;
        if (shard > table.GoShardId)
        {
            return new LeaderSiteException(
                LeaderSiteFailure.Refused,
                "the leader site has created the table again, or restored it; it is replaced here within replication.reconcile-interval");
        }

        return new LeaderSiteException(
            LeaderSiteFailure.Refused,
            $"the leader site has an older table of that name (shard {shard}) than this site (shard {table.GoShardId}); if it was "
                + "rebuilt, start the nodes of this site with empty data directories");
    }

    private static async Task ThrowIfShardDiffersAsync(IGoRegattaClient node, ServedTable table, CancellationToken token)
    {
        if (await FindShardMismatchAsync(node, table, token) is { } mismatch)
            throw mismatch;
    }

    private async Task<ISnapshotFileSet> BuildFilesAsync(ServedTable table, CancellationToken cancellationToken)
    {
        using ReceivedGoSnapshot snapshot = await FetchSnapshotAsync(table, cancellationToken);
        long revision = snapshot.Revision!.Value;
        return await groups.BuildSnapshotAsync(
            table.Incarnation, revision, epoch: default, historyBreak: default,
            snapshot.ReadPages(revision, cancellationToken).ToAsyncEnumerable(), cancellationToken);
    }

    private ServedTable Find(string name, Incarnation? incarnation)
    {
        if (served.Snapshot.Find(name) is { } table && table.Incarnation == incarnation)
            return table;
        throw new TableClosedException($"Table '{name}' was deleted or replaced.");
    }
}
