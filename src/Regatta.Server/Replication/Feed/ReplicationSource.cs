using System.Runtime.CompilerServices;
using Google.Protobuf;
using Regatta.Core;
using Regatta.Replication.Feed;
using Regatta.Replication.Pull;
using Regatta.Replication.Relays;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Lifecycle;
using Regatta.Server.Options;
using Regatta.Server.Replication.Relays;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables.Hosting;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// Sends the changes and snapshots of tables to follower sites. Runs on any node of the leader site or of a relay. For each follower, it
/// holds only the stream's position and one message. Thread-safe.
/// </summary>
internal sealed class ReplicationSource(
    Authorizer access, ServedTables tables, ReplicationServeGate gate, SiteLeadership leadership, IGroupHost groups,
    CallDeadlinePool deadlines, ReconciledTables reconciled, NodeStallDetector progress, ServerOptions options, TimeProvider time)
{
    /// <summary>The size of a snapshot chunk, the same as in Go Regatta.</summary>
    private const int SnapshotChunkBytes = 1 << 20;

    // The catalogue is replicated like a table, under a name that no table can have.
    public static readonly ByteString CatalogueName = ByteString.CopyFromUtf8(LeaderSiteTables.CatalogueTableName);

    public ServedTable Catalogue => gate.Catalogue;

    public int TableCount => tables.Snapshot.Tables.Count;

    /// <summary>
    /// Limits the number of read views open for snapshots and backups. A slow receiver ties up only one view and one chunk.
    /// </summary>
    public OpenViewLimiter SnapshotViewLimiter { get; } = new((int)options.ReplicationMaxSnapshots, "Snapshot.Stream");

    /// <summary>
    /// Whether a table must not be compressed. The catalogue has secrets beside text that other sites choose, so its compressed size could
    /// reveal them.
    /// </summary>
    public static bool HoldsCredentials(ByteString name) => name == CatalogueName;

    /// <param name="follows">Whether to wait for new changes after catching up, instead of ending the stream.</param>
    /// <param name="isForPromotion">Whether the calling site is catching up in preparation for its forced promotion.</param>
    public async IAsyncEnumerable<PulledItem> StreamChangesAsync(
        Call call, ByteString name, FeedPosition position, bool follows, bool isForPromotion,
        [EnumeratorCancellation] CancellationToken cancellationToken)
    {
        (ServedTable table, Action<FeedItem> check) =
            isForPromotion ? AdmitForPromotion(call, name, position) : Admit(call, name, position);
        if (!isForPromotion)
            await Task.WhenAll(BarrierAsync(call, table), CatchUpCatalogueAsync(call, table, position));
        ChangeFeed feed = new(table.Group, table.Incarnation, (int)options.ReplicationMessageBytes, time)
        {
            // Wait for memory without the batch. Otherwise many streams that one revision wakes would each load a copy first.
            ReserveBatchMemory = token =>
                call.ReplyMemory.ReserveAsync(Math.Min(options.MaxRequestBytes, call.ReplyMemory.MaxReplyBytes), token),
        };
        await foreach (FeedItem item in feed.ReadAsync(position, follows, cancellationToken))
        {
            // Sending reserves the actual size.
            call.ReplyMemory.TrimReservation(0);
            check(item);
            yield return WithTableState(item, table);
        }
    }

    /// <summary>
    /// Attaches the table's current state, such as its latest and compacted revisions, to changes that were read from its changelog.
    /// </summary>
    /// <remarks>
    /// The state must be read after the changes. A follower uses the compacted revision to skip aborted releases, so an older value could
    /// make it serve a release that this node knows was aborted.
    /// </remarks>
    public static PulledItem WithTableState(FeedItem item, ServedTable table) => new(item, table.Group.Reader.Revision, table.Incarnation)
    {
        CompactedRevision = table.Group.Reader.CompactRevision,
        IsStaged = table.Group.Reader.RevisionScheme.IsStaged,
    };

    /// <summary>Finds a table that this node may send to the caller.</summary>
    /// <returns>
    /// The table, and a check to run before each message. The check throws if the table can no longer be sent to the caller.
    /// </returns>
    public (ServedTable Table, Action<FeedItem> Check) Admit(Call call, ByteString name, FeedPosition position)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredRights(name));
        ServedTable table = Find(name, position.FollowedEpoch);
        // A relay must read the table's epoch before its changes. A caller with a higher revision but an older epoch than ours is told that
        // it has diverged, and discards writes. If we paired an old revision with a newer epoch, that could happen to a caller that was
        // merely ahead of us.
        SiteEpoch? relayEpoch = leadership.IsLeaderSite ? null : table.Group.Reader.Epoch;
        return (table, Check);

        void Check(FeedItem item)
        {
            reauthorize();
            if (Find(name, position.FollowedEpoch) != table)
                throw ServerError.TableClosed.ToException();
            if (relayEpoch is { } epoch
                && (RelayRules.MayBeRelayLag(item, position, epoch) || gate.IsUnverifiedSnapshot(table, item, position)))
                throw gate.ToError(RelayRefusal.Behind, table.Name).ToException();
        }
    }

    /// <summary>
    /// Brings this node's catalogue up to date if the follower asks for a newer incarnation of the table than this node knows.
    /// </summary>
    /// <remarks>
    /// A lagging node would otherwise compare the follower's position with the old table, and wrongly report that the follower has
    /// diverged. Once the node has caught up, the check that <see cref="Admit"/> returns sees that the table was replaced, and fails the
    /// request for that reason.
    /// </remarks>
    public async Task CatchUpCatalogueAsync(Call call, ServedTable table, FeedPosition position)
    {
        if (leadership.IsLeaderSite && position.Incarnation?.Number > table.Incarnation.Number)
        {
            using CallDeadline deadline = deadlines.Start(call);
            await reconciled.CatchUpAsync(deadline);
        }
    }

    /// <summary>Returns why this node must not send a table's changes or watermarks, or null if sending is allowed.</summary>
    /// <param name="followedEpoch">The latest epoch that the requesting site knows.</param>
    public ServerError? GetServeError(ServedTable table, SiteEpoch followedEpoch)
    {
        if (table != Catalogue && table.Group.UnavailableReason is not null)
            return ServerError.TableClosed;
        if (gate.GetRefusal(table, followedEpoch) is { } refusal)
            return gate.ToError(refusal, table.Name);
        return progress.GetStallError(table.Group);
    }

    /// <summary>Sends a consistent snapshot of a table, in Go Regatta's format.</summary>
    public async Task SendSnapshotAsync(
        Call call, ByteString name, Func<ReadOnlyMemory<byte>, CancellationToken, Task> send, CancellationToken cancellationToken)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredRights(name));
        ServedTable table = Find(name, followedEpoch: default);
        await BarrierAsync(call, table);
        await SendGoSnapshotAsync(table, isBackup: false, reauthorize, send, cancellationToken);
    }

    /// <summary>Uses Go Regatta's format. Works at any site.</summary>
    public async Task SendBackupAsync(
        Call call, ByteString name, Func<ReadOnlyMemory<byte>, CancellationToken, Task> send, CancellationToken cancellationToken)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredAccess.ReadAll(name.DecodeName()));
        access.CheckTablesToken(call);
        ServedTable table = tables.Get(name);
        using (CallDeadline deadline = deadlines.Start(call))
            await table.Group.ReadBarrierOrThrowAsync(deadline);
        await SendGoSnapshotAsync(table, isBackup: true, reauthorize, send, cancellationToken);
    }

    /// <summary>The catalogue requires no rights, because every site gets it.</summary>
    private static RequiredAccess[] RequiredRights(ByteString name) =>
        name == CatalogueName ? [] : [RequiredAccess.Replicate(name.DecodeName())];

    private async Task SendGoSnapshotAsync(
        ServedTable table, bool isBackup, Action reauthorize, Func<ReadOnlyMemory<byte>, CancellationToken, Task> send,
        CancellationToken cancellationToken)
    {
        using IDisposable slot = SnapshotViewLimiter.Acquire();
        using ITableView view = table.Group.Reader.OpenView();
        if (table.Group.Reader.IsErased)
            throw ServerError.TableClosed.ToException();
        using TimeLimit stallLimit = new(Timeout.InfiniteTimeSpan, time, cancellationToken, view.Closing);
        try
        {
            using GoSnapshotWriter writer = new(ByteString.CopyFromUtf8(table.Name), view, isBackup);
            while (writer.TryRead(SnapshotChunkBytes, out ReadOnlyMemory<byte> chunk, stallLimit.Token))
            {
                reauthorize();
                stallLimit.Restart(options.ApiStallTimeout);
                // The backup command of Go Regatta refuses messages above 4 MiB, and one record may be larger.
                for (; chunk.Length > 2 * SnapshotChunkBytes; chunk = chunk[SnapshotChunkBytes..])
                    await send(chunk[..SnapshotChunkBytes], stallLimit.Token);
                await send(chunk, stallLimit.Token);
                stallLimit.Restart(Timeout.InfiniteTimeSpan);
            }
        }
        catch (OperationCanceledException) when (!cancellationToken.IsCancellationRequested)
        {
            if (view.Closing.IsCancellationRequested)
                throw ServerError.TableClosed.ToException();
            throw new ServerException(
                ErrorKind.Cancelled, "the snapshot transfer was aborted, because the receiver stopped reading for too long");
        }
    }

    /// <param name="fetchId">The id of the download, which is the same in all its requests.</param>
    public async Task<ReadOnlyMemory<byte>> ServeFilesAsync(
        Call call, ByteString name, Incarnation incarnation, Guid fetchId, byte method, ReadOnlyMemory<byte> request, bool isForPromotion,
        SiteEpoch followedEpoch, CancellationToken cancellationToken)
    {
        access.Authorize(call, RequiredRights(name));
        ServedTable table = isForPromotion ? FindForPromotion(name, incarnation) : Find(name, followedEpoch);
        if (incarnation != table.Incarnation)
            throw ServerError.FailedPrecondition(
                $"cannot send a snapshot: incarnation {incarnation} of table '{table.Name}' was requested, "
                    + $"but the sending site has incarnation {table.Incarnation}; it may have been recreated or restored").ToException();
        try
        {
            ReadOnlyMemory<byte> reply = await groups.ServeSnapshotAsync(fetchId, table.Group.GroupId, method, request, cancellationToken);
            groups.Pins.OnSnapshotRequest(fetchId, table.Group.GroupId, method, request.Span, reply.Span);
            return reply;
        }
        catch (InvalidDataException e)
        {
            throw ServerError.Invalid(e.Message).ToException();
        }
        catch (IOException e) when (!cancellationToken.IsCancellationRequested)
        {
            // This can happen if the disk is too full to create a checkpoint. Report Unavailable, because another node might succeed.
            throw ServerError.Unavailable($"this node cannot send the table's files: {e.Message}").ToException();
        }
    }

    /// <summary>
    /// Allows the changelog to be compacted past the given revision again. It was pinned there for a follower that fetched a snapshot. Call
    /// this once that follower has caught up.
    /// </summary>
    public void UnpinChangelog(ServedTable table, long revision) => groups.Pins.Release(table.Group.GroupId, revision);

    /// <summary>
    /// Waits for a read barrier, so that a lagging node does not send a follower an older state than the follower already has.
    /// </summary>
    private async Task BarrierAsync(Call call, ServedTable table)
    {
        using CallDeadline deadline = deadlines.Start(call);
        await table.Group.ReadBarrierOrThrowAsync(deadline);
    }

    private (ServedTable Table, Action<FeedItem> Check) AdmitForPromotion(Call call, ByteString name, FeedPosition position)
    {
        Action reauthorize = access.AuthorizeStream(call, RequiredRights(name));
        return (FindForPromotion(name, position.Incarnation), _ => reauthorize());
    }

    // Finds a table to send to a site that is being promoted. This works at any site, even one that has lost its quorum. That is safe
    // because a node applies only changes that the leader site has committed.
    private ServedTable FindForPromotion(ByteString name, Incarnation? incarnation)
    {
        if (name == CatalogueName && tables.CloseError is null)
            return Catalogue;
        return tables.FindReplaced(name) is { } old && old.Incarnation == incarnation ? old : tables.GetEvenIfSyncing(name);
    }

    private ServedTable Find(ByteString name, SiteEpoch followedEpoch)
    {
        // A relay reports an unknown table as not yet replicated, because only the leader site can know that it does not exist.
        if (!leadership.IsLeaderSite && name != CatalogueName && name.Length <= TableName.MaxLength && tables.Find(name) is null)
            throw gate.ToError(RelayRefusal.InitialSyncPending, name.DecodeName()).ToException();
        ServedTable table = name == CatalogueName && tables.CloseError is null ? Catalogue : tables.Get(name);
        if (GetServeError(table, followedEpoch) is { } refusal)
            throw refusal.ToException();
        return table;
    }
}
