using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Kv.Reads;
using Regatta.Server.Sites.Routing;

namespace Regatta.Server.Kv.Writes;

/// <summary>
/// Forwards writes from a follower site to the leader site. Replies only after this node has applied the write, so that the client can read
/// its own writes here. Writes are not queued: if the leader site is unreachable, they fail at once. If the outcome of a write is unknown,
/// the error says so, and the write is not retried. Thread-safe.
/// </summary>
internal sealed class ForwardedWrites(
    Router router, IForwarder leaderSite, Sessions sessions, ServedTables tables, GoWrites go, CatchUp catchUp, ReplyReservations replies)
{
    public async Task<WriteResult> ForwardAsync(Call call, ByteString table, TableCommand command, CallDeadline deadline)
    {
        ForwardedCall forwarded = router.Prepare(call, table);
        if (command is not GrantLeaseCommand)
            router.ThrowIfStalled(table);
        await replies.ForForwardedAsync(call, table, command);
        if (forwarded.IsToGoRegatta)
            return await go.ForwardAsync(forwarded, command, deadline);

        WriteResult written = await leaderSite.WriteAsync(forwarded, command, deadline);
        try
        {
            if (command is CompactCommand compact)
                await CompactedAsync(table, compact.Revision, deadline.Token);
            else if (command is not GrantLeaseCommand)
                await AppliedAsync(table, written.Header, deadline);
            return written;
        }
        catch (ServerException)
        {
            sessions.Note(call, table, written.Header);
            throw;
        }
    }

    /// <summary>Waits until this node has applied the write.</summary>
    private async Task AppliedAsync(ByteString name, ReplyHeader header, CallDeadline deadline)
    {
        string applied = $"the write was applied at the leader site at revision {header.Revision}";
        try
        {
            await catchUp.WaitAsync(name, header, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired($"{applied}, but has not been replicated to this node yet", WriteOutcome.Applied);
        }
    }

    /// <summary>
    /// Waits until a forwarded compaction has taken effect on this node too. Reaching the deadline is not an error, because the leader site
    /// has already committed the compaction.
    /// </summary>
    private async Task CompactedAsync(ByteString name, long revision, CancellationToken deadline)
    {
        if (tables.Find(name) is { } table)
            await table.Group.WaitForCompactionAsync(revision, deadline).ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
    }
}
