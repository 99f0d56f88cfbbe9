using System.Globalization;
using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Etcd;
using Regatta.Tables;

namespace Regatta.Node;

/// <summary>etcd's Maintenance service for one table.</summary>
internal sealed class EtcdMaintenanceService(EtcdTable table, SiteNodes site, EtcdSnapshots snapshots, CallDeadlines deadlines) : Maintenance.MaintenanceBase
{
    /// <summary>The version of etcd whose API this is. Clients such as Kubernetes turn on features by it.</summary>
    public const string Version = "3.5.21";

    public override async Task<StatusResponse> Status(StatusRequest request, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        ServedTable here = await table.OpenAsync(deadline);
        GroupStatus status = here.Group.Status;
        StatusResponse reply = new()
        {
            Header = table.Header(here, status.Applied.Revision),
            Version = Version,
            DbSize = status.StoreBytes,
            DbSizeInUse = status.StoreBytes,
            Leader = (ulong)status.LeaderNodeId,
            RaftIndex = (ulong)status.CommitIndex,
            RaftTerm = (ulong)status.Term,
            RaftAppliedIndex = (ulong)status.Applied.Index,
        };
        if (status.Fault is { } fault)
            reply.Errors.Add(fault);
        return reply;
    }

    /// <summary>Nodes that have no disk space left refuse writes by themselves, and go on by themselves: there are no alarms.</summary>
    public override async Task<AlarmResponse> Alarm(AlarmRequest request, ServerCallContext context) => new() { Header = await HeaderAsync(context) };

    /// <summary>There is nothing to do.</summary>
    public override async Task<DefragmentResponse> Defragment(DefragmentRequest request, ServerCallContext context) => new() { Header = await HeaderAsync(context) };

    public override async Task<HashResponse> Hash(HashRequest request, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        ServedTable here = await table.OpenAsync(deadline);
        AppliedState applied = here.Group.Status.Applied;
        return new HashResponse { Header = table.Header(here, applied.Revision), Hash = Short(applied.Chain) };
    }

    /// <summary>The chain hash: it covers the whole history, so that it is equal at equal revisions on all nodes of all sites, and at once known.</summary>
    public override async Task<HashKVResponse> HashKV(HashKVRequest request, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        ServedTable here = await table.OpenAsync(deadline);
        ITableReader reader = here.Group.Reader;
        long revision = reader.Revision;
        if (request.Revision > revision)
            throw EtcdErrors.FutureRevision.ToException();
        ChainRead read = reader.ReadChain(request.Revision > 0 ? request.Revision : revision);
        return read.Found
            ? new HashKVResponse { Header = table.Header(here, revision), Hash = Short(read.Chain), CompactRevision = read.Oldest - 1 }
            : throw EtcdErrors.Compacted.ToException();
    }

    public override Task Snapshot(SnapshotRequest request, IServerStreamWriter<SnapshotResponse> responseStream, ServerCallContext context) =>
        snapshots.WriteAsync(table, responseStream, context.CancellationToken);

    public override async Task<MoveLeaderResponse> MoveLeader(MoveLeaderRequest request, ServerCallContext context)
    {
        if (!site.Members.Contains((long)request.TargetID))
            throw EtcdErrors.NoSuchLeader.ToException();
        using CallDeadline deadline = deadlines.Start(context);
        ServedTable here = await table.OpenAsync(deadline);
        return await site.MoveLeaderAsync(here, (long)request.TargetID, deadline.Token) is { } refused
            ? throw refused.ToException()
            : new MoveLeaderResponse { Header = table.Header(here, here.Group.Reader.Revision) };
    }

    private static uint Short(ChainHash chain) => (uint)chain.Value;

    private async Task<ResponseHeader> HeaderAsync(ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        ServedTable here = await table.OpenAsync(deadline);
        return table.Header(here, here.Group.Reader.Revision);
    }
}

/// <summary>etcd's Cluster service: the nodes of this site.</summary>
internal sealed class EtcdClusterService(EtcdTable table, SiteNodes site, CallDeadlines deadlines) : Cluster.ClusterBase
{
    public override async Task<MemberListResponse> MemberList(MemberListRequest request, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        ServedTable here = await table.OpenAsync(deadline);
        MemberListResponse reply = new() { Header = table.Header(here, here.Group.Reader.Revision) };
        reply.Members.AddRange(await Task.WhenAll(site.Members.Select(node => DescribeAsync(node, deadline.Token))));
        return reply;
    }

    private async Task<Member> DescribeAsync(long node, CancellationToken deadline)
    {
        Protocol.V1.Member known = await site.DescribeAsync(node, deadline);
        Member member = new() { ID = ulong.Parse(known.Id, CultureInfo.InvariantCulture), Name = known.Name };
        member.PeerURLs.AddRange(known.PeerURLs);
        if (await site.EtcdUrlAsync(node, table.Name, deadline) is { Length: > 0 } url)
            member.ClientURLs.Add(url);
        return member;
    }
}

/// <summary>etcd's Auth service: certificates and tokens identify callers here, see docs/how-to/security.md.</summary>
internal sealed class EtcdAuthService : Auth.AuthBase
{
    public override Task<AuthStatusResponse> AuthStatus(AuthStatusRequest request, ServerCallContext context) => Task.FromResult(new AuthStatusResponse { Header = new ResponseHeader() });

    public override Task<AuthenticateResponse> Authenticate(AuthenticateRequest request, ServerCallContext context) => throw EtcdErrors.NoAuthentication.ToException();
}
