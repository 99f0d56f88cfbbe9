using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Security.Connections;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;

namespace Regatta.Server.Kv.Leases;

/// <summary>At the leader site: calls the <see cref="Lessor"/> of a table's Raft leader, on this node or another. Thread-safe.</summary>
internal sealed class LessorClient(
    Lessor lessor, PeerRpcClient rpc, RenewalBatcher batcher, SiteLeadership leadership, WriteGate gate, LeaderChangeNotifier elections,
    ServerOptions options, TimeProvider time)
{
    private static readonly TimeSpan MinRetryDelay = TimeSpan.FromMilliseconds(20);

    /// <summary>The longest delay before a retry, and how often a pending request checks whether the leader has changed.</summary>
    private static readonly TimeSpan MaxRetryDelay = TimeSpan.FromMilliseconds(250);

    /// <summary>Retries until the token is cancelled. Returns zero if the lease does not exist.</summary>
    public async Task<TimeSpan> GetRemainingAsync(ServedTable table, long id, CancellationToken cancellationToken)
    {
        try
        {
            return (await CallLeaderAsync(table, [id], renews: false, cancellationToken))[0];
        }
        catch (OperationCanceledException) when (cancellationToken.IsCancellationRequested)
        {
            throw ServerError.NoLeader.ToException();
        }
    }

    /// <summary>Retries until the token is cancelled. The caller must have checked the client's rights.</summary>
    public async Task<LeaseRenewals> RenewAsync(
        ServedTable table, IReadOnlyList<long> ids, DateTime expiresAt, CancellationToken cancellationToken)
    {
        try
        {
            // The leader needs no batch, because concurrent renewals share its leadership check.
            if (table.Group.LeaderNodeId == options.RaftNodeId
                && await lessor.GetRemainingTtlsAsync(table, ids, renews: true, cancellationToken) is { } remaining)
                return ToRenewals(table, remaining);
            RenewalRoute route = new(table.Name, table.Group.GroupId, Caller: "", LeaseTimers.NeedNoWrite(table.Group.Reader, ids));
            return await batcher.RenewAsync(route, ids, SendAsync, expiresAt, cancellationToken);
        }
        catch (OperationCanceledException) when (cancellationToken.IsCancellationRequested)
        {
            throw ServerError.NoLeader.ToException();
        }

        async Task<LeaseRenewals> SendAsync(IReadOnlyList<long> batch, CallDeadline deadline) =>
            ToRenewals(table, await CallLeaderAsync(table, batch, renews: true, deadline.Token));
    }

    private static LeaseRenewals ToRenewals(ServedTable table, TimeSpan[] remaining) =>
        new(table.Header(), [.. remaining.Select(static ttl => (long)Math.Ceiling(ttl.TotalSeconds))]);

    private async Task<TimeSpan[]> CallLeaderAsync(
        ServedTable table, IReadOnlyList<long> ids, bool renews, CancellationToken cancellationToken)
    {
        NodeRequest request = new()
        {
            LeaseTime = new() { Table = ByteString.CopyFromUtf8(table.Name), Ids = { ids }, Renews = renews },
        };
        Backoff backoff = new(MinRetryDelay, MaxRetryDelay, Random.Shared);
        while (true)
        {
            ChangeWaiter waiter = new();
            waiter.Register(elections.Changed, leadership.Changed);
            long leader = table.Group.LeaderNodeId;
            if (leader == options.RaftNodeId && await lessor.GetRemainingTtlsAsync(table, ids, renews, cancellationToken) is { } remaining)
                return remaining;
            bool isPeer = leader != options.RaftNodeId && leader != 0;
            if (isPeer && await CallWhileLeaderAsync(table, leader, request, cancellationToken) is { LeaseTime: { } response })
                return [.. response.LeftMs.Select(static ms => TimeSpan.FromMilliseconds(ms))];
            await waiter.WaitAsync(leader == 0 ? ChangeWaiter.FallbackPollInterval : backoff.Next(), time, cancellationToken);
            cancellationToken.ThrowIfCancellationRequested();
            // Stop retrying if this site is no longer the leader site, because no node here could answer.
            gate.ThrowUnlessWritable(table);
        }
    }

    /// <summary>Has no timeout. A leader that is slow would get each request many times, and all its answers would be too late.</summary>
    /// <returns>Null if the connection has failed, or the leader has changed.</returns>
    private async Task<NodeResponse?> CallWhileLeaderAsync(
        ServedTable table, long leader, NodeRequest request, CancellationToken cancellationToken)
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        Task<NodeResponse> response = rpc.CallAsync(leader, request, cancellation.Token);
        while (!response.IsCompleted && table.Group.LeaderNodeId == leader && gate.CanWrite(table))
        {
            Task checkIsDue = response.WaitAsync(MaxRetryDelay, time, CancellationToken.None);
            await checkIsDue.ConfigureAwait(ConfigureAwaitOptions.SuppressThrowing);
        }

        await cancellation.CancelAsync();
        try
        {
            return await response;
        }
        catch (Exception e) when (e is IOException or OperationCanceledException)
        {
            return null;
        }
    }
}
