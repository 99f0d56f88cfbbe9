using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Lifecycle;
using Regatta.Server.Replication.Routing;

namespace Regatta.Server.Features.GoRegatta;

/// <summary>
/// Forwards writes to a leader site that runs Go Regatta, and keeps them safe while this site is being promoted. Thread-safe.
/// </summary>
/// <remarks>
/// Go Regatta cannot be told to stop accepting writes, so a write is acknowledged only after it has been replicated back to this site. A
/// promotion ends replication with a history break. If the break skips a forwarded write's revision, that write never arrived, and this
/// site executes it again.
/// </remarks>
internal sealed class GoWriteForwarder(
    ILeaderSiteForwarder leaderSite, SessionConsistency sessions, ServedTables tables, TableCatalogue catalogue,
    ReconciledTables reconciled, TimeProvider time) : IWriteForwarder
{
    /// <summary>
    /// The longest time for which forwarding stays paused. It then resumes, in case the node that requested the pause has crashed.
    /// </summary>
    private static readonly TimeSpan MaxForwardingPause = TimeSpan.FromSeconds(30);

    private long _pausedAt;

    public UpstreamKind Kind => GoRegattaUpstream.Kind;

    /// <summary>
    /// Pauses or resumes the forwarding of new writes during a promotion. This is best effort: correctness does not depend on it.
    /// </summary>
    public void SetPaused(bool isPaused) => Volatile.Write(ref _pausedAt, isPaused ? time.GetTimestamp() : 0);

    public async Task<WriteResult> ForwardAsync(ForwardedCall call, TableCommand command, CallDeadline deadline)
    {
        // Go Regatta allows table names that are invalid here. Refuse writes to such tables, because this site could never read them back.
        if (TableName.ValidateCopy(call.Table.DecodeName()) is { } problem)
            throw ServerError.NotFound(
                $"the table name is not valid at this site ({problem}); if the leader site, which runs Go Regatta, has such a table, "
                + "write to the leader site directly")
                .ToException();
        if (IsPaused())
            throw ServerError.NotLeaderSite.ToException();

        WriteResult result = await leaderSite.WriteAsync(call.ThrowIfComparesUnsupported(command as TxnCommand), command, deadline);
        string applied = $"the write was applied at the leader site at revision {result.Header.Revision}";
        try
        {
            bool hasArrived = await WaitForReplicationAsync(call.Table, result.Header, deadline.Token);
            if (!hasArrived)
                throw ServerError.NotLeaderSite.ToException();
            return result;
        }
        catch (TableClosedException)
        {
            throw new ServerException(
                ErrorKind.Unknown,
                $"{applied}, so do not repeat it; this node cannot confirm that the write was replicated to this site, "
                + "because the node is stopping or the table was deleted",
                WriteOutcome.Applied);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            if (tables.Find(call.Table)?.GoShardId == result.Header.GroupId)
                sessions.Record(call.ClientCall, call.Table, result.Header);
            throw deadline.ExpiredError($"{applied}, but has not been replicated to this node yet", WriteOutcome.Applied);
        }
    }

    private bool IsPaused()
    {
        long pausedAt = Volatile.Read(ref _pausedAt);
        return pausedAt != 0 && time.GetElapsedTime(pausedAt) < MaxForwardingPause;
    }

    /// <summary>
    /// Waits until this node has the table of that shard, or of a later one. This site creates a new table the next time that it lists the
    /// leader site's tables.
    /// </summary>
    private async ValueTask<ServedTable> WaitForShardAsync(ByteString name, long shard, CancellationToken deadline)
    {
        while (true)
        {
            // Read the revision first, so that a table that appears after the lookup ends the wait.
            long revision = reconciled.CatalogueRevision;
            ServedTable? table = tables.Find(name);
            if (table is not null && table.GoShardId >= shard)
                return table;
            await reconciled.WaitForCatalogueRevisionAsync(revision + 1, deadline);
        }
    }

    /// <summary>Waits until this node has applied the write.</summary>
    /// <returns>False if this site was promoted before the write was replicated to it.</returns>
    private async Task<bool> WaitForReplicationAsync(ByteString name, ReplyHeader header, CancellationToken deadline)
    {
        ServedTable table = await WaitForShardAsync(name, header.GroupId, deadline);
        // A higher shard id means that the table was deleted and recreated after the write, so there is nothing to wait for.
        if (table.GoShardId > header.GroupId)
            return true;
        await table.Group.WaitForRevisionAsync(header.Revision, deadline);
        await table.WaitForInitialSyncAsync(time, deadline);
        if (!table.IsInitialSyncDone)
            deadline.ThrowIfCancellationRequested();
        HistoryBreak lastBreak = table.Group.Reader.Break;
        if (lastBreak.EarlierBreakRevision > 0)
            throw new ServerException(ErrorKind.Unknown,
                "this site was promoted while it was forwarding the write to the old leader site, so the write may have been lost; "
                + "check with a read before you retry");
        // Revision 0 means that the write was a transaction that only evaluated its conditions and ran no operations. If this site was
        // promoted meanwhile, return false so that it runs again: the conditions might have depended on writes that never arrived here.
        if (header.Revision <= 0)
            return catalogue.FollowsGoRegatta();
        return !lastBreak.Skips(header.Revision);
    }
}
