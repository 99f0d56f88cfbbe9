using Google.Protobuf;
using Grpc.Core;
using Regatta.Api.Transport;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Server;
using Regatta.Server.Admin;
using Regatta.Server.Backups;
using Regatta.Server.Calls;
using Regatta.Server.Members;

namespace Regatta.Api.Etcd;

/// <summary>Implements etcd's Maintenance gRPC service for one table.</summary>
internal sealed class EtcdMaintenanceService(EtcdTable table, TableMaintenance maintenance, TableCopies copies)
    : Maintenance.MaintenanceBase
{
    /// <summary>The version of etcd whose API this is. Clients such as Kubernetes turn on features by it.</summary>
    public const string Version = "3.5.21";

    public override async Task<StatusResponse> Status(StatusRequest request, ServerCallContext context)
    {
        TableHealth health = await maintenance.HealthAsync(GrpcCall.Of(context), table.Name);
        return new StatusResponse
        {
            Header = table.Header(health.Header),
            Version = Version,
            DbSize = health.StoreBytes,
            DbSizeInUse = health.StoreBytes,
            Leader = (ulong)health.Header.LeaderNodeId,
            RaftIndex = (ulong)health.CommitIndex,
            RaftTerm = (ulong)health.Header.Term,
            RaftAppliedIndex = (ulong)health.AppliedIndex,
            Errors = { health.Fault is { } fault ? [fault] : Array.Empty<string>() },
        };
    }

    /// <summary>Nodes that have no disk space left refuse writes by themselves, and go on by themselves: there are no alarms.</summary>
    public override async Task<AlarmResponse> Alarm(AlarmRequest request, ServerCallContext context) =>
        new() { Header = table.Header(await maintenance.HeaderAsync(GrpcCall.Of(context), table.Name)) };

    /// <summary>There is nothing to do.</summary>
    public override async Task<DefragmentResponse> Defragment(DefragmentRequest request, ServerCallContext context) =>
        new() { Header = table.Header(await maintenance.HeaderAsync(GrpcCall.Of(context), table.Name)) };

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
internal sealed class EtcdClusterService(EtcdTable table, TableMaintenance maintenance, SiteNodes site) : Cluster.ClusterBase
{
    public override async Task<MemberListResponse> MemberList(MemberListRequest request, ServerCallContext context) => new()
    {
        Header = table.Header(await maintenance.HeaderAsync(GrpcCall.Of(context), table.Name)),
        Members = { await Task.WhenAll(site.Members.Select(node => DescribeAsync(node, context.CancellationToken))) },
    };

    private async Task<Member> DescribeAsync(long node, CancellationToken cancellationToken)
    {
        Protocol.V1.Member known = await site.DescribeAsync(node, cancellationToken);
        Member member = new() { ID = (ulong)node, Name = known.Name, PeerURLs = { known.PeerURLs } };
        if (await site.EtcdUrlAsync(node, table.Name.ToStringUtf8(), cancellationToken) is { Length: > 0 } url)
            member.ClientURLs.Add(url);
        return member;
    }
}

/// <summary>
/// Stub of etcd's Auth gRPC service that reports authentication as disabled. Regatta identifies callers by certificates and tokens instead.
/// </summary>
internal sealed class EtcdAuthService : Auth.AuthBase
{
    public override Task<AuthStatusResponse> AuthStatus(AuthStatusRequest request, ServerCallContext context) =>
        Task.FromResult(new AuthStatusResponse { Header = new ResponseHeader() });

    public override Task<AuthenticateResponse> Authenticate(AuthenticateRequest request, ServerCallContext context) =>
        throw ServerError.Precondition("etcdserver: authentication is not enabled").ToException();
}
