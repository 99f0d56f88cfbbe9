using Google.Protobuf;
using Regatta.Protocol.Peer;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Catalogue;
using Regatta.Server.Health;
using Regatta.Server.Kv.Leases;
using Regatta.Server.Leadership.Witnesses;
using Regatta.Server.Lifecycle;
using Regatta.Server.Operations.Health;
using Regatta.Server.Options;
using Regatta.Server.Peers;
using Regatta.Server.Promotions;
using Regatta.Server.Replication.FollowerSite;
using Regatta.Server.Replication.Relays;
using Regatta.Server.Replication.Routing;
using Regatta.Server.Replication.Staleness;

namespace Regatta.Server.Operations;

/// <summary>Answers the requests that the other nodes of this site send through <see cref="PeerRpcClient"/>. Thread-safe.</summary>
internal sealed class PeerRequestHandler(
    NodeAdminClient nodes, NodeAddresses addresses, ServedTables tables, TableHashing hashing, SiteFollower follower,
    ReplicationAdmin following, WatermarkRefresher probes, Lessor lessor, LoadReporter load, InitialSyncTracker initialSync,
    GoWriteForwarder goWrites, WitnessNodeVoter voter, TableRevisionInventory inventory,
    NodeHealthCheck check, PeerReportSync peerReports, ReplicationCycleDetector cycles, TableDeletionFence deletionFence,
    NodeStallDetector progress, ServerOptions options)
{
    private readonly InFlightPeerRequests _inFlightRequests = new();

    public async Task<ReadOnlyMemory<byte>> HandleAsync(ReadOnlyMemory<byte> request, CancellationToken cancellationToken)
    {
        try
        {
            return (await HandleAsync(NodeRequest.Parser.ParseFrom(request.Span), cancellationToken)).ToByteArray();
        }
        catch (ServerException e)
        {
            return new NodeResponse { Refusal = new Refusal { Code = (int)e.Error.GeneralKind, Message = e.Message } }.ToByteArray();
        }
    }

    private async Task<NodeResponse> HandleAsync(NodeRequest request, CancellationToken token) => request switch
    {
        { Member: not null } => new() { Member = nodes.LocalMember() },
        { Hash: { } hash } => await HashAsync(request.Id, hash, hashing.HashAsync, token),
        { Chain: { } chain } => await HashAsync(request.Id, chain, hashing.GetChainHashAsync, token),
        { HasWithdrawn: true } => CancelRequest(request.Withdrawn),
        { Following: not null } => new() { Following = following.GetLocalStatus() },
        { Catalogue: not null } => new() { Catalogue = follower.PauseGate.GetPauseVerdict() },
        _ when (request.Adopt ?? request.AdoptDryRun) is { } adopt =>
            following.StartAdoptingLeaderSiteCopy(tables.GetEvenIfSyncing(adopt.Table), isDryRun: request.Adopt is null) is { } error
                ? throw error.ToException()
                : new() { Adopt = new() },
        { Reach: { } reach } => new() { Reach = new() { Reaches = await CanPullAsync(reach.Table.DecodeName(), token) } },
        { Trace: { } trace } => new() { Trace = await cycles.ForwardUpstreamAsync(trace, token) },
        { TableLimit: not null } => new() { TableLimit = new() { Most = options.OpenFiles.MaxTables } },
        { RevisionAt: { } at } => new() { RevisionAt = new() { Revision = (ulong)RevisionAt(at) } },
        { Probe: not null } => new() { Probe = await probes.GetWatermarksForPeersAsync() },
        { EtcdUrl: { } url } => new() { EtcdUrl = new() { Url = addresses.EtcdUrlOf(url.Table.DecodeName()) } },
        { ReplicationUrl: not null } => new() { ReplicationUrl = nodes.ReplicationUrl },
        { LeaseTime: { } leases } => new() { LeaseTime = await GetLeaseTimeAsync(leases, token) },
        { LeaseFormat: not null } => new() { UnderstandsLeaseCheckpoints = true },
        { Reports: { } query } => new() { Reports = peerReports.Handle(query) },
        { Health: not null } => new() { Health = check.Run() },
        { HotKeys: not null } => new() { HotKeys = load.GetReport() },
        { Arrivals: { } groups } => new() { Arrivals = initialSync.GetSyncTargets(groups) },
        { HoldWrites: { } hold } => SetGoForwardingPaused(hold.Holds),
        { Retire: not null } or { RetireDryRun: not null } => await deletionFence.HandleAsync(request, token),
        { Vote: { } vote } => RespondIfOpen(() => new() { Vote = voter.Vote(vote) }),
        { Inventory: not null } => RespondIfOpen(() => new() { Inventory = inventory.GetLocal() }),
        _ => throw ServerError.Invalid(
            $"node {options.RaftNodeId} did not recognize a request from another node of its site; "
            + "run the same build of Regatta on all nodes").ToException(),
    };

    /// <summary>Whether a table would be replicated if this node became its Raft leader.</summary>
    private async Task<bool> CanPullAsync(string table, CancellationToken token) =>
        progress.GetStallError(table: null) is null && await follower.CanReachUpstreamAsync(table, token);

    private async Task<NodeResponse> HashAsync(
        ByteString id, TableHashRequest request, Func<ServedTable, long, CancellationToken, Task<ReplicaHashes>> hash,
        CancellationToken token)
    {
        ServedTable table = tables.GetEvenIfSyncing(request.Table);
        ReplicaHashes hashes =
            await _inFlightRequests.RunAsync(id, cancellation => hash(table, (long)request.Revision, cancellation), token);
        if (hashes.Failure is { } failure)
            throw failure.ToException();
        return new NodeResponse { Hash = hashes.ToMessage() };
    }

    private async Task<LeaseTimeResponse> GetLeaseTimeAsync(LeaseTimeRequest request, CancellationToken token)
    {
        TimeSpan[] remaining = await lessor.GetRemainingTtlsAsync(tables.Get(request.Table), request.Ids, request.Renews, token)
            ?? throw ServerError.NoLeader.ToException();
        return new() { LeftMs = { remaining.Select(static ttl => (long)Math.Ceiling(ttl.TotalMilliseconds)) } };
    }

    private long RevisionAt(RevisionAtRequest request) =>
        RevisionTimes.RevisionAt(tables.Get(request.Table).Group.Reader, DateTimeOffset.FromUnixTimeMilliseconds(request.TimeMs));

    private NodeResponse RespondIfOpen(Func<NodeResponse> respond)
    {
        tables.ThrowIfClosed();
        return respond();
    }

    private NodeResponse SetGoForwardingPaused(bool isHeld)
    {
        goWrites.SetPaused(isHeld);
        return new NodeResponse();
    }

    private NodeResponse CancelRequest(ByteString id)
    {
        _inFlightRequests.Cancel(id);
        return new NodeResponse();
    }
}
