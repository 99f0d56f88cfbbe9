using Google.Protobuf;
using Grpc.Core;
using Regatta.Api.Messages;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Server;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Features.Backups;
using Regatta.Server.Operations.Admin;
using Regatta.Server.Peers;

namespace Regatta.Api.Etcd;

internal sealed class EtcdMaintenanceService(EtcdTableIdentity table, TableMaintenance maintenance, BackupStreamer? copies)
    : Maintenance.MaintenanceBase
{
    public override async Task<StatusResponse> Status(StatusRequest request, ServerCallContext context)
    {
        TableHealth health = await maintenance.GetHealthAsync(IncomingGrpcCall.Of(context), table.Name);
        ResponseHeader header = table.CreateResponseHeader(health.Header);
        return new StatusResponse
        {
            Header = header,
            Version = EtcdResponseMapper.ReportedEtcdVersion,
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
        return new()
        {
            Header = table.CreateResponseHeader(
            await maintenance.AuthorizeAndGetHeaderAsync(IncomingGrpcCall.Of(context), table.Name, needsAdmin))
        };
    }

    /// <summary>Does nothing: RocksDB reclaims space in the background.</summary>
    public override async Task<DefragmentResponse> Defragment(DefragmentRequest request, ServerCallContext context) =>
        new()
        {
            Header = table.CreateResponseHeader(
            await maintenance.AuthorizeAndGetHeaderAsync(IncomingGrpcCall.Of(context), table.Name, needsAdmin: true))
        };

    public override async Task<HashResponse> Hash(HashRequest request, ServerCallContext context)
    {
        HashKVResponse latestHash = await HashKV(new HashKVRequest(), context);
        return new HashResponse { Header = latestHash.Header, Hash = latestHash.Hash };
    }

    public override async Task<HashKVResponse> HashKV(HashKVRequest request, ServerCallContext context)
    {
        (ReplyHeader header, ChainHashLookup read) =
            await maintenance.GetChainHashAsync(IncomingGrpcCall.Of(context), table.Name, request.Revision);
        return new HashKVResponse
        {
            Header = table.CreateResponseHeader(header),
            Hash = (uint)read.Chain.Value,
            CompactRevision = read.OldestRevision - 1,
            HashRevision = request.Revision > 0 ? request.Revision : header.Revision,
        };
    }

    public override Task Snapshot(SnapshotRequest request, IServerStreamWriter<SnapshotResponse> responseStream, ServerCallContext context)
    {
        if (copies is null)
            return base.Snapshot(request, responseStream, context);
        return copies.ArchiveAsync(IncomingGrpcCall.Of(context), table.Name, (header, part, remaining, token) => responseStream.WriteAsync(
            new SnapshotResponse
            {
                Header = table.CreateResponseHeader(header),
                RemainingBytes = (ulong)remaining,
                Blob = ByteString.CopyFrom(part.Span),
            },
            token));
    }

    public override async Task<MoveLeaderResponse> MoveLeader(MoveLeaderRequest request, ServerCallContext context) =>
        new()
        {
            Header =
            table.CreateResponseHeader(await maintenance.MoveLeaderAsync(IncomingGrpcCall.Of(context), table.Name, request.TargetID))
        };
}

/// <summary>Implements etcd's Cluster gRPC service: lists the nodes of this site as members.</summary>
internal sealed class EtcdClusterService(EtcdTableIdentity table, TableMaintenance maintenance, NodeAdminClient site, Authorizer access)
    : Cluster.ClusterBase
{
    public override async Task<MemberListResponse> MemberList(MemberListRequest request, ServerCallContext context)
    {
        access.AuthorizeListing(IncomingGrpcCall.Of(context));
        return new()
        {
            Header = table.CreateResponseHeader(await maintenance.GetHeaderAsync(IncomingGrpcCall.Of(context), table.Name)),
            Members = { await Task.WhenAll(site.Members.Select(nodeId => DescribeMemberAsync(nodeId, context.CancellationToken))) },
        };
    }

    private async Task<Member> DescribeMemberAsync(long nodeId, CancellationToken cancellationToken)
    {
        Protocol.V1.Member member = await site.GetEtcdMemberAsync(nodeId, table.Name.ToStringUtf8(), cancellationToken);
        return new Member { ID = (ulong)nodeId, Name = member.Name, PeerURLs = { member.PeerURLs }, ClientURLs = { member.ClientURLs } };
    }
}

/// <summary>
/// Implements the part of etcd's Auth gRPC service that clients need to log in. Regatta's access rules replace etcd's users and roles.
/// </summary>
internal sealed class EtcdAuthService(EtcdTableIdentity table, TableMaintenance maintenance, Authorizer access) : Auth.AuthBase
{
    /// <summary>
    /// Reports whether authentication is enabled. Clients call this before logging in, so it needs no credentials. If authentication is
    /// enabled, anonymous callers do not see the revision.
    /// </summary>
    public override async Task<AuthStatusResponse> AuthStatus(AuthStatusRequest request, ServerCallContext context)
    {
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        if (access.IsAccessControlEnabled && !access.GetCaller(call).IsAuthenticated)
            return new() { Header = new(), Enabled = true };

        ReplyHeader header = await maintenance.GetHeaderAsync(call, table.Name);
        return new() { Header = table.CreateResponseHeader(header), Enabled = access.IsAccessControlEnabled };
    }

    /// <summary>
    /// Logs in an etcd client. The password must be a Regatta access token, and is returned unchanged as the etcd auth token. The login is
    /// therefore valid on every node of every site until the access token is deleted.
    /// </summary>
    public override async Task<AuthenticateResponse> Authenticate(AuthenticateRequest request, ServerCallContext context)
    {
        if (!access.IsAccessControlEnabled)
            throw ServerError.FailedPrecondition("etcdserver: authentication is not enabled").ToException();
        IncomingGrpcCall call = IncomingGrpcCall.Of(context);
        access.Authenticate(call, request.Name, request.Password);
        return new() { Header = table.CreateResponseHeader(await maintenance.GetHeaderAsync(call, table.Name)), Token = request.Password };
    }
}
