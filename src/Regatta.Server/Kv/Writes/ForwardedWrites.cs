using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Replication.Routing;

namespace Regatta.Server.Kv.Writes;

/// <summary>
/// Forwards writes from a follower site to the leader site. Replies only after this node has applied the write, so that the client can read
/// its own writes here. Writes are not queued: if the leader site is unreachable, they fail at once. If the outcome of a write is unknown,
/// the error says so, and the write is not retried. Thread-safe.
/// </summary>
internal sealed class ForwardedWrites(
    LeaderSiteRouter router, ILeaderSiteForwarder leaderSite, SessionConsistency sessions, ServedTables tables, GoWriteForwarder goWrites,
    ReplicationWaiter catchUp, ReplyMemoryReserver replies)
{
    public async Task<WriteResult> ForwardAsync(Call call, ByteString table, TableCommand command, CallDeadline deadline)
    {
        ForwardedCall forwarded = router.PrepareForwardedCall(call, table);
        // Check the session again: while the write waited, the table might have entered a later epoch.
        sessions.ThrowIfDiscarded(call, table, sessions.GetTokenRevision(call, table));
        if (command is not GrantLeaseCommand)
            router.ThrowIfStalled(table);
        await replies.ReserveForwardedAsync(call, table, command);
        if (forwarded.IsToGoRegatta && call.IsDryRun)
            throw new ServerException(ErrorKind.Unimplemented, "the leader site runs Go Regatta, which has no dry runs");
        call.BeginStage(CallStage.LeaderSite);
        if (forwarded.IsToGoRegatta)
            return await goWrites.ForwardAsync(forwarded, command, deadline);

        WriteResult result = await leaderSite.WriteAsync(forwarded, command, deadline);
        call.BeginStage(CallStage.Replication);
        try
        {
            if (command is CompactCommand compact)
                await WaitForCompactionAsync(table, compact.Revision, deadline.Token);
            else if (command is not GrantLeaseCommand)
                await WaitForApplyAsync(table, result.Header, deadline);
            return result;
        }
        catch (ServerException)
        {
            sessions.Record(call, table, result.Header);
            throw;
        }
    }

    private async Task WaitForApplyAsync(ByteString name, ReplyHeader header, CallDeadline deadline)
    {
        string message = $"the write was applied at the leader site at revision {header.Revision}";
        try
        {
            await catchUp.WaitAsync(name, header, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError($"{message}, but has not been replicated to this node yet", WriteOutcome.Applied);
        }
    }

    /// <summary>Reaching the deadline is not an error, because the leader site has already committed the compaction.</summary>
    private async Task WaitForCompactionAsync(ByteString name, long revision, CancellationToken deadline)
    {
        if (tables.Find(name) is { } table)
            await table.Group.WaitForCompactionAsync(revision, deadline).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }
}
