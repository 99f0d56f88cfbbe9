using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.Channels;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Replication.Routing;

/// <summary>Forwards writes to a native leader site. Thread-safe.</summary>
internal sealed class NativeWriteForwarder(
    ILeaderSiteForwarder leaderSite, SessionConsistency sessions, ServedTables tables, ReplicationWaiter catchUp) : IWriteForwarder
{
    public UpstreamKind Kind => UpstreamKind.Native;

    public async Task<WriteResult> ForwardAsync(ForwardedCall call, TableCommand command, CallDeadline deadline)
    {
        WriteResult result = await leaderSite.WriteAsync(call, command, deadline);
        call.ClientCall.BeginStage(CallStage.Replication);
        try
        {
            if (command is CompactCommand compact)
                await WaitForCompactionAsync(call.Table, compact.Revision, deadline.Token);
            else if (command is not GrantLeaseCommand)
                await WaitForApplyAsync(call.Table, result.Header, deadline);
            return result;
        }
        catch (ServerException)
        {
            sessions.Record(call.ClientCall, call.Table, result.Header);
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
