using Google.Protobuf;
using Regatta.Protocol.Channels;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Replication.Routing;

namespace Regatta.Server.Operations.Admin;

/// <summary>Forwards the creation or deletion of a table, and waits until this node has applied it. Thread-safe.</summary>
internal sealed class ForwardedTableChanges(
    LeaderSiteRouter router, ILeaderSiteForwarder leaderSite, ServedTables served, ReplicationWaiter catchUp, TimeProvider time)
{
    /// <returns>The id of the table's Raft group.</returns>
    public async Task<long> CreateAsync(Call call, string name, CallDeadline deadline)
    {
        ForwardedCall forwarded = Prepare(call, name);
        long groupId = await leaderSite.CreateTableAsync(forwarded, deadline);
        string message = $"table '{name}' was created at the leader site";
        try
        {
            await catchUp.WaitAsync(forwarded.Table, new ReplyHeader { GroupId = groupId }, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.ExpiredError($"{message}, but has not been replicated to this node yet", WriteOutcome.Applied);
        }

        if (served.Snapshot.FindFault(forwarded.Table.Span) is { } fault)
        {
            throw new ServerException(
                ErrorKind.Unknown, $"{message}, but this node cannot serve it: {fault.Message}", WriteOutcome.Applied);
        }

        return groupId;
    }

    public async Task DeleteAsync(Call call, string name, CallDeadline deadline)
    {
        ForwardedCall forwarded = Prepare(call, name);
        ServedTable? existing = served.Find(forwarded.Table) ?? await router.CatchUpAndFindAsync(forwarded.Table, deadline);
        await leaderSite.DeleteTableAsync(forwarded, deadline);
        if (!await ChangeWaiter.TryWaitUntilAsync(IsDeleted, time, deadline.Token))
            throw deadline.ExpiredError($"table '{name}' was deleted at the leader site, but this node still has it", WriteOutcome.Applied);

        bool IsDeleted(ChangeWaiter waiter)
        {
            waiter.Register(served.TablesPublished);
            return existing is null || served.CloseError is not null || served.Find(forwarded.Table)?.Incarnation != existing.Incarnation;
        }
    }

    private ForwardedCall Prepare(Call call, string name)
    {
        ForwardedCall forwarded = router.PrepareAdmin(call, ByteString.CopyFromUtf8(name), comparesHistory: false);
        if (forwarded.UpstreamKind.HasFullApi)
            return forwarded;
        throw ServerError.FailedPrecondition(
            $"this follower site cannot create or delete tables, because the leader site runs {forwarded.UpstreamKind.Name}; "
            + "send the request to a node of the leader site").ToException();
    }
}
