using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1;
using Regatta.Protocol.V1Ext;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Replication.Staleness;
using Regatta.Tables;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// At a follower site: reports each table's replication status, as seen by the node that pulls its changes. Also routes <c>regatta table
/// adopt</c> (replace a diverged table with the leader site's) to that node.
/// </summary>
internal sealed class ReplicationAdmin(
    SiteFollower follower, SiteLeadership leadership, ServerOptions options, TableCatalogue catalogue, ServedTables served,
    ReadFreshnessGate freshness, PeerRpcClient rpc, IRemoteSiteClient sites, LeaderChangeNotifier leaders, TimeProvider time)
{
    private static readonly TimeSpan RequestTimeout = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    /// <summary>The status as this node sees it. Null at the leader site.</summary>
    public Following? Describe(ServedTable table) =>
        leadership.IsLeaderSite ? null : Describe(table.Group, follower.GetStatus(table.Group.GroupId), freshness.Staleness(table));

    public FollowingResponse GetLocalStatus()
    {
        FollowingResponse reply = new() { IsFollower = !leadership.IsLeaderSite };
        if (!reply.IsFollower)
            return reply;
        reply.LeaderAddresses.AddRange(sites.LeaderSiteAddresses.Select(SiteAddress.Format));
        // The catalogue's staleness is not measured: clients do not read it.
        Following catalogueStatus = Describe(catalogue.Group, follower.GetStatus(CatalogueKeys.CatalogueGroupId), staleness: null);
        reply.Tables.Add(CreateRow(LeaderSiteTables.CatalogueTableName, catalogue.Group, catalogueStatus));
        reply.Tables.AddRange(served.Snapshot.Tables.Select(table =>
            CreateRow(
                table.Name, table.Group, Describe(table.Group, follower.GetStatus(table.Group.GroupId), freshness.Staleness(table)))));
        return reply;
    }

    /// <summary>Returns the replication status of all tables, each as reported by the node that pulls it.</summary>
    public async Task<FollowingResponse> GetSiteStatusAsync(CancellationToken deadline)
    {
        long startedAt = time.GetTimestamp();
        FollowingResponse reply = GetLocalStatus();
        if (!reply.IsFollower)
            return reply;
        var responses = await rpc.CallPeersAsync(new NodeRequest { Following = new FollowingRequest() }, RequestTimeout, deadline);
        ILookup<string, FollowedTable> pulledByName = responses.SelectMany(static other => other.Response.Following?.Tables ?? [])
            .Where(static table => table.Following.State != Following.Types.State.Elsewhere).ToLookup(static table => table.Name);
        // Add the time spent waiting for the other nodes to each reported staleness.
        ulong waitedMs = (ulong)ReadFreshnessGate.CeilingMs(time.GetElapsedTime(startedAt));
        foreach (FollowedTable table in reply.Tables)
        {
            if (table.Following.State == Following.Types.State.Elsewhere && pulledByName[table.Name].FirstOrDefault() is { } puller)
                (table.Revision, table.Following) = (puller.Revision, puller.Following);
            if (table.Following.HasStalenessMs)
                table.Following.StalenessMs += waitedMs;
        }

        return reply;
    }

    /// <summary>
    /// Starts replacing a diverged table with the leader site's copy. The request goes to the table's Raft leader, which pulls its changes.
    /// See <see cref="TablePuller.AllowAdoptingLeaderSiteCopy"/>.
    /// </summary>
    /// <remarks>If the Raft leader is changing, retries until the deadline.</remarks>
    /// <returns>Null if the replacement has started, otherwise the error.</returns>
    public async Task<ServerError?> AdoptLeaderCopyAsync(ServedTable table, bool isDryRun, CancellationToken deadline)
    {
        while (true)
        {
            ChangeWaiter next = new();
            next.Register(leaders.Changed, leadership.Changed);
            bool hasLeader = table.Group.LeaderNodeId != 0;
            ServerError? error = await TryAdoptLeaderSiteCopyAsync(table, isDryRun, deadline);
            if (error is not { GeneralKind: ErrorKind.Unavailable })
                return error;
            await next.WaitAsync(hasLeader ? RetryDelay : Timeout.InfiniteTimeSpan, time, deadline);
            if (deadline.IsCancellationRequested)
                return error;
        }
    }

    /// <summary>
    /// Asks the table's Raft leader again to replace the diverged table with the leader site's copy (<c>regatta table adopt</c>). Even an
    /// accepted request must be repeated, because it is lost if another node takes over the table's replication.
    /// </summary>
    /// <returns>Why the upstream does not supply the table at the moment, or null.</returns>
    /// <exception cref="ServerException">The table can no longer be replaced.</exception>
    public async Task<string?> RetryAdoptAsync(ServedTable table, CancellationToken deadline)
    {
        if ((leadership.IsLeaderSite ? StartAdoptingLeaderSiteCopy(table, isDryRun: false) : follower.PauseGate.PauseError) is { } refusal)
            throw refusal.ToException();
        // Ignore the error, which can be temporary. A node that has just taken over the table's replication refuses the request until it
        // too has detected that the table has diverged.
        _ = await AdoptLeaderCopyAsync(table, isDryRun: false, deadline);
        Following? status = (await GetSiteStatusAsync(deadline)).Tables.FirstOrDefault(row => row.Name == table.Name)?.Following;
        return status?.State is Following.Types.State.LeaderUnreachable or Following.Types.State.Refused ? status.Reason : null;
    }

    /// <summary>Works only on the table's Raft leader, which is the node that pulls its changes.</summary>
    /// <returns>Null if the replacement has started, otherwise the error.</returns>
    public ServerError? StartAdoptingLeaderSiteCopy(ServedTable table, bool isDryRun)
    {
        if (leadership.IsLeaderSite)
        {
            return new ServerError(ErrorKind.FailedPrecondition,
                "`regatta table adopt` works only at a follower site, but this is the leader site; "
                    + "run it at the site whose copy of the table you want to replace with the leader site's");
        }

        return follower.AllowAdoptingLeaderSiteCopy(table.Group.GroupId, isDryRun);
    }

    /// <summary>Asks the table's Raft leader, once, to replace the table with the leader site's copy.</summary>
    /// <returns>
    /// Null if the replacement has started, otherwise the error. <see cref="ErrorKind.Unavailable"/> means that no node can start it right
    /// now.
    /// </returns>
    private async Task<ServerError?> TryAdoptLeaderSiteCopyAsync(ServedTable table, bool isDryRun, CancellationToken deadline)
    {
        long puller = table.Group.LeaderNodeId;
        if (leadership.IsLeaderSite || puller == options.RaftNodeId)
            return StartAdoptingLeaderSiteCopy(table, isDryRun);
        if (puller == 0)
            return new ServerError(
                ErrorKind.Unavailable,
                "cannot adopt the table, because it has no Raft leader at this site; "
                    + "check that a majority of the site's nodes are running, and try again");
        try
        {
            AdoptRequest adopt = new() { Table = ByteString.CopyFromUtf8(table.Name) };
            NodeRequest request = isDryRun ? new() { AdoptDryRun = adopt } : new() { Adopt = adopt };
            return PeerRpcClient.ErrorOf(await rpc.CallAsync(puller, request, deadline));
        }
        catch (IOException e)
        {
            return new ServerError(ErrorKind.Unavailable,
                (isDryRun ? "the dry run failed, " : "`regatta table adopt` may or may not have taken effect (see `regatta status`), ")
                    + $"because the table's Raft leader, node {puller}, did not answer: {e.Message}");
        }
    }

    private static FollowedTable CreateRow(string name, ITableGroup group, Following following) =>
        new() { Name = name, Revision = (ulong)group.Reader.Revision, Following = following };

    private Following Describe(ITableGroup group, PullStatus? status, TimeSpan? staleness)
    {
        Following following = status is null ? DescribeRemotePuller(group) : DescribeLocalPuller(status);
        if (staleness is { } age)
            following.StalenessMs = (ulong)ReadFreshnessGate.CeilingMs(age);
        return following;
    }

    private Following DescribeRemotePuller(ITableGroup group) => new()
    {
        State = Following.Types.State.Elsewhere,
        NodeId = group.LeaderNodeId == options.RaftNodeId ? 0 : (ulong)group.LeaderNodeId,
    };

    private Following DescribeLocalPuller(PullStatus status)
    {
        string reason = status.Reason;
        if (reason.Length > 0 && leadership.Upstream.Relay is { } relay)
            reason += $" (through the relay '{relay.Name}')";
        return new Following
        {
            State = StateOf(status.State),
            Reason = reason,
            LeaderRevision = (ulong)status.LeaderSiteRevision,
            BehindBytes = (ulong)status.BehindBytes,
            NodeId = (ulong)options.RaftNodeId,
        };
    }

    private static Following.Types.State StateOf(PullState state) => state switch
    {
        PullState.Following => Following.Types.State.Following,
        PullState.CatchingUp => Following.Types.State.CatchingUp,
        PullState.Snapshot => Following.Types.State.Snapshot,
        PullState.LeaderBehind => Following.Types.State.LeaderBehind,
        PullState.Fenced => Following.Types.State.Fenced,
        PullState.LeaderUnreachable => Following.Types.State.LeaderUnreachable,
        _ => Following.Types.State.Refused,
    };
}
