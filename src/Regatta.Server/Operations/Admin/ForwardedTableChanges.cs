using Google.Protobuf;
using Regatta.Protocol.Channels;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Sites.Routing;

namespace Regatta.Server.Operations.Admin;

/// <summary>
/// At a follower site: forwards the creation or deletion of a table to the leader site, and waits until this node has applied it.
/// Thread-safe.
/// </summary>
internal sealed class ForwardedTableChanges(Router router, IForwarder leaderSite, ServedTables served, CatchUp catchUp, TimeProvider time)
{
    // Go Regatta's replication port has no Tables service.
    private static readonly ServerError LeaderSiteRunsGo = ServerError.Precondition(
        "this follower site cannot create or delete tables, because the leader site runs Go Regatta; "
        + "send the request to a node of the leader site");

    /// <returns>The id of the table's Raft group.</returns>
    public async Task<long> CreateAsync(Call call, string name, CallDeadline deadline)
    {
        ForwardedCall forwarded = Prepare(call, name);
        long groupId = await leaderSite.CreateTableAsync(forwarded, deadline);
        string created = $"table '{name}' was created at the leader site";
        try
        {
            await catchUp.WaitAsync(forwarded.Table, new ReplyHeader { GroupId = groupId }, deadline.Token);
        }
        catch (OperationCanceledException) when (deadline.Token.IsCancellationRequested)
        {
            throw deadline.Expired($"{created}, but has not been replicated to this node yet", WriteOutcome.Applied);
        }

        return served.Snapshot.Fault(forwarded.Table.Span) is { } fault
            ? throw new ServerException(
                ErrorKind.Unknown, $"{created}, but this node cannot serve it: {fault.Message}", WriteOutcome.Applied)
            : groupId;
    }

    public async Task DeleteAsync(Call call, string name, CallDeadline deadline)
    {
        ForwardedCall forwarded = Prepare(call, name);
        ServedTable? known = served.Find(forwarded.Table) ?? await router.FindNewAsync(forwarded.Table, deadline);
        await leaderSite.DeleteTableAsync(forwarded, deadline);
        if (!await NextChange.TryUntilAsync(IsGone, time, deadline.Token))
            throw deadline.Expired($"table '{name}' was deleted at the leader site, but this node still has it", WriteOutcome.Applied);

        bool IsGone(NextChange next)
        {
            next.Of(served.Published);
            return known is null || served.Closed is not null || served.Find(forwarded.Table)?.Incarnation != known.Incarnation;
        }
    }

    private ForwardedCall Prepare(Call call, string name) =>
        router.PrepareAdmin(call, ByteString.CopyFromUtf8(name), comparesHistory: false) is { IsToGoRegatta: false } forwarded
            ? forwarded
            : throw LeaderSiteRunsGo.ToException();
}
