using Google.Protobuf;
using Regatta.Core;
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
    LeaderSiteRouter router, SessionConsistency sessions, ReplyMemoryReserver replies, IEnumerable<IWriteForwarder> forwarders)
{
    private readonly Dictionary<UpstreamKind, IWriteForwarder> _forwarders = forwarders.ToDictionary(static forwarder => forwarder.Kind);

    public async Task<WriteResult> ForwardAsync(Call call, ByteString table, TableCommand command, CallDeadline deadline)
    {
        ForwardedCall forwarded = router.PrepareForwardedCall(call, table);
        // Check the session again: while the write waited, the table might have entered a later epoch.
        sessions.ThrowIfDiscarded(call, table, sessions.GetTokenRevision(call, table));
        if (command is not GrantLeaseCommand)
            router.ThrowIfStalled(table);
        await replies.ReserveForwardedAsync(call, table, command);
        UpstreamKind upstream = forwarded.UpstreamKind;
        if (call.IsDryRun && !upstream.HasFullApi)
            throw new ServerException(ErrorKind.Unimplemented, $"the leader site runs {upstream.Name}, which has no dry runs");
        call.BeginStage(CallStage.LeaderSite);
        return await _forwarders[upstream].ForwardAsync(forwarded, command, deadline);
    }
}
