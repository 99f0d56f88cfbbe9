using Google.Protobuf;
using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Operations.Backups;
using Regatta.Server.Sites.Members;

namespace Regatta.Api.Etcd;

/// <summary>Implements etcd's Maintenance gRPC service for one table.</summary>
internal sealed class EtcdMaintenanceService(EtcdTable table, TableMaintenance maintenance, TableCopies copies)
    : Maintenance.MaintenanceBase
{
    public override async Task<StatusResponse> Status(StatusRequest request, ServerCallContext context)
    {
        TableHealth health = await maintenance.HealthAsync(GrpcCall.Of(context), table.Name);
        ResponseHeader header = table.Header(health.Header);
        return new StatusResponse
        {
            Header = header,
            Version = EtcdReplies.Version,
            DbSize = health.StoreBytes,
            DbSizeInUse = health.StoreBytes,
            Leader = (ulong)health.Header.LeaderNodeId,
            RaftIndex = (ulong)health.CommitIndex,
            RaftTerm = header.RaftTerm,
            RaftAppliedIndex = (ulong)health.AppliedIndex,
            Errors = { health.Fault is { } fault ? [fault] : Array.Empty<string>() },
        };
    }

    /// <summary>
    /// Always returns an empty list. Regatta needs no alarms: a node that is low on disk space refuses writes, and accepts them again
    /// automatically once space is available.
    /// </summary>
    public override async Task<AlarmResponse> Alarm(AlarmRequest request, ServerCallContext context)
    {
        bool needsAdmin = request.Action != AlarmRequest.Types.AlarmAction.Get;
        return new() { Header = table.Header(await maintenance.AuthorizedHeaderAsync(GrpcCall.Of(context), table.Name, needsAdmin)) };
    }

    /// <summary>Does nothing: RocksDB reclaims space in the background.</summary>
    public override async Task<DefragmentResponse> Defragment(DefragmentRequest request, ServerCallContext context) =>
        new() { Header = table.Header(await maintenance.AuthorizedHeaderAsync(GrpcCall.Of(context), table.Name, needsAdmin: true)) };

    public override async Task<HashResponse> Hash(HashRequest request, ServerCallContext context)
    {
        HashKVResponse newest = await HashKV(new HashKVRequest(), context);
        return new HashResponse { Header = newest.Header, Hash = newest.Hash };
    }

    public override async Task<HashKVResponse> HashKV(HashKVRequest request, ServerCallContext context)
    {
        (ReplyHeader header, ChainRead read) = await maintenance.ChainAsync(GrpcCall.Of(context), table.Name, request.Revision);
        return new HashKVResponse { Header = table.Header(header), Hash = (uint)read.Chain.Value, CompactRevision = read.Oldest - 1 };
    }

    public override Task Snapshot(
        SnapshotRequest request, IServerStreamWriter<SnapshotResponse> responseStream, ServerCallContext context) =>
        copies.ArchiveAsync(GrpcCall.Of(context), table.Name, (header, part, remaining, token) => responseStream.WriteAsync(
            new SnapshotResponse
            {
                Header = table.Header(header),
                RemainingBytes = (ulong)remaining,
                Blob = ByteString.CopyFrom(part.Span),
            },
            token));

    public override async Task<MoveLeaderResponse> MoveLeader(MoveLeaderRequest request, ServerCallContext context) =>
        new() { Header = table.Header(await maintenance.MoveLeaderAsync(GrpcCall.Of(context), table.Name, request.TargetID)) };
}

/// <summary>Implements etcd's Cluster gRPC service: lists the nodes of this site as members.</summary>
internal sealed class EtcdClusterService(EtcdTable table, TableMaintenance maintenance, SiteNodes site, Authorizer access)
    : Cluster.ClusterBase
{
    public override async Task<MemberListResponse> MemberList(MemberListRequest request, ServerCallContext context)
    {
        access.AuthorizeListing(GrpcCall.Of(context));
        return new()
        {
            Header = table.Header(await maintenance.HeaderAsync(GrpcCall.Of(context), table.Name)),
            Members = { await Task.WhenAll(site.Members.Select(node => DescribeAsync(node, context.CancellationToken))) },
        };
    }

    private async Task<Member> DescribeAsync(long node, CancellationToken cancellationToken)
    {
        Protocol.V1.Member known = await site.LastKnownAsync(node, table.Name.ToStringUtf8(), cancellationToken);
        return new Member { ID = (ulong)node, Name = known.Name, PeerURLs = { known.PeerURLs }, ClientURLs = { known.ClientURLs } };
    }
}

/// <summary>
/// Implements the part of etcd's Auth gRPC service that clients need to log in. Regatta's access rules replace etcd's users and roles.
/// </summary>
internal sealed class EtcdAuthService(EtcdTable table, TableMaintenance maintenance, Authorizer access) : Auth.AuthBase
{
    /// <summary>
    /// Reports whether authentication is enabled. Clients call this before logging in, so it needs no credentials. If authentication is
    /// enabled, anonymous callers do not see the revision.
    /// </summary>
    public override async Task<AuthStatusResponse> AuthStatus(AuthStatusRequest request, ServerCallContext context)
    {
        GrpcCall call = GrpcCall.Of(context);
        return access.HasRules && !access.CallerOf(call).IsKnown
            ? new() { Header = new(), Enabled = true }
            : new() { Header = table.Header(await maintenance.HeaderAsync(call, table.Name)), Enabled = access.HasRules };
    }

    /// <summary>
    /// Logs in an etcd client. The password must be a Regatta access token, and is returned unchanged as the etcd auth token. The login is
    /// therefore valid on every node of every site until the access token is deleted.
    /// </summary>
    public override async Task<AuthenticateResponse> Authenticate(AuthenticateRequest request, ServerCallContext context)
    {
        if (!access.HasRules)
            throw ServerError.Precondition("etcdserver: authentication is not enabled").ToException();
        GrpcCall call = GrpcCall.Of(context);
        access.Authenticate(call, request.Name, request.Password);
        return new() { Header = table.Header(await maintenance.HeaderAsync(call, table.Name)), Token = request.Password };
    }
}
