using Google.Protobuf;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Kv;

/// <summary>
/// Fails calls and streams that set <see cref="Call.RequiresLeader"/> while their table has no Raft leader in this site, so that the client
/// can try another node. With <see cref="EtcdOptions.RequireLeaderIncludesLeaderSite"/>, a follower site also fails them while its copy is
/// too stale. Thread-safe.
/// </summary>
/// <param name="electionTimeout">The shortest time after which a node starts an election.</param>
internal sealed class RequireLeaderCheck(
    ServedTables tables, IReadSources sources, SiteLeadership leadership, ReadFreshnessGate freshness, ServerOptions options,
    TimeSpan electionTimeout, NodeStallDetector progress, TimeProvider time)
{
    /// <summary>After this many, streams that require a leader are cancelled, as in etcd.</summary>
    private const int MaxLeaderlessElectionTimeouts = 3;

    private const string KeepAliveMethod = "Lease.LeaseKeepAlive";

    private static readonly TimeSpan MaxStaleness = TimeSpan.FromSeconds(10);

    /// <summary>Also true for an unknown table, so that the client hears of the missing table rather than "no leader".</summary>
    public bool HasLeader(ByteString name) =>
        tables.Find(name) is not { } table || (HasUsableLeader(table) && HasUsableLeader(sources.GetReadSource(table)));

    /// <summary>Lease renewals at a follower site are exempt, because that site only forwards them.</summary>
    /// <exception cref="ServerException">The call requires a leader, and there is none.</exception>
    public void ThrowIfNoLeader(Call call, ByteString table)
    {
        if (call.RequiresLeader && !HasLeader(table) && (leadership.IsLeaderSite || call.MethodName != KeepAliveMethod))
            throw ServerError.NoLeader.ToException();
    }

    /// <summary>Serves a stream, and cancels it if its client requires a leader and there has been none for some time.</summary>
    /// <exception cref="ServerException">The stream was cancelled because the table has no leader.</exception>
    public Task ServeWhileHasLeaderAsync(
        Call call, ByteString table, Func<CancellationToken, Task> serve, CancellationToken cancellationToken) =>
        call.RequiresLeader ? ServeUntilLeaderLossAsync(table, serve, cancellationToken) : serve(cancellationToken);

    private async Task ServeUntilLeaderLossAsync(ByteString table, Func<CancellationToken, Task> serve, CancellationToken cancellationToken)
    {
        using CancellationTokenSource cancellation = CancellationTokenSource.CreateLinkedTokenSource(cancellationToken);
        Task serving = serve(cancellation.Token);
        Task leaderLost = WaitForLeaderLossAsync(table, cancellation.Token);
        await Task.WhenAny(serving, leaderLost);
        await cancellation.CancelAsync();
        try
        {
            await serving;
        }
        catch (Exception e) when (leaderLost.IsCompletedSuccessfully && e is OperationCanceledException or ServerException)
        {
            throw ServerError.NoLeader.ToException();
        }
    }

    private bool HasUsableLeader(ServedTable table)
    {
        if (table.Group.LeaderNodeId == 0 || progress.GetStallError(table) is not null)
            return false;
        bool needsLeaderSite = options.Etcd.RequireLeaderIncludesLeaderSite && !leadership.IsLeaderSite && freshness.IsStalenessMeasurable;
        return !needsLeaderSite || freshness.Staleness(table) <= MaxStaleness;
    }

    private async Task WaitForLeaderLossAsync(ByteString table, CancellationToken cancellationToken)
    {
        for (int missed = 0; missed <= MaxLeaderlessElectionTimeouts; missed = HasLeader(table) ? 0 : missed + 1)
            await Task.Delay(electionTimeout, time, cancellationToken);
    }
}
