using Google.Protobuf;
using Regatta.Core;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Replication.Routing;

namespace Regatta.Server.Kv.Writes;

/// <summary>The entry point for every write of a client, from any API and at any site. Thread-safe.</summary>
internal sealed class WritePipeline(
    Authorizer access, HotKeyTracker hotKeys, TrafficCounters traffic, SessionConsistency sessions, LeaderSiteRouter router,
    LeaderSiteWrites local, ForwardedWrites forwarded)
{
    /// <summary>Executes a write, and waits until it is durable at the leader site and applied on this node.</summary>
    /// <exception cref="ServerException">The write failed. <see cref="ServerException.Outcome"/> says whether it was applied.</exception>
    public async ValueTask<WriteResult> ExecuteAsync(Call call, ByteString table, TableCommand command)
    {
        access.Authorize(call, table, command);
        call.BeginWrite(table, command);
        bool isSampled = !call.IsDryRun && hotKeys.Record(table, command);
        if (isSampled)
            hotKeys.RecordClient(call.ClientName, isWrite: true);
        long startedAt = traffic.GetWriteStartTimestamp();
        long sessionRevision = await sessions.WaitForSessionTableAsync(call, table, seesLatestRevision: true);
        RequestValidation.ThrowIfMalformed(table, command);
        WriteResult result = await router.RunAsync(
            call,
            table,
            runLocally: deadline => local.ProposeAsync(call, table, command, sessionRevision, deadline),
            forward: deadline => forwarded.ForwardAsync(call, table, command, deadline));
        sessions.Record(call, table, result.Header);
        traffic.RecordWrite(startedAt);
        return result;
    }
}
