using Grpc.Core;
using Regatta.Core;
using Regatta.Protocol.Etcd;

namespace Regatta.Node;

/// <summary>etcd's Lease service for one table, at the site that accepts its writes.</summary>
internal sealed class EtcdLeaseService(EtcdTable table, EtcdWrites writes, SiteNodes site, CallDeadlines deadlines) : Lease.LeaseBase
{
    /// <summary>As in etcd, in seconds: a shorter one would end during an election.</summary>
    private const long ShortestTtl = 2;

    private const long LongestTtl = 9_000_000_000;

    public override async Task<LeaseGrantResponse> LeaseGrant(LeaseGrantRequest request, ServerCallContext context)
    {
        if (request.TTL > LongestTtl)
            throw EtcdErrors.TtlTooLarge.ToException();
        GrantLeaseCommand command = new(request.ID != 0 ? request.ID : Random.Shared.NextInt64(1, long.MaxValue), Math.Max(request.TTL, ShortestTtl));
        (_, ResponseHeader header) = await writes.WriteAsync(table, command, context);
        return new LeaseGrantResponse { Header = header, ID = command.Id, TTL = command.Ttl };
    }

    public override async Task<LeaseRevokeResponse> LeaseRevoke(LeaseRevokeRequest request, ServerCallContext context) =>
        new() { Header = (await writes.WriteAsync(table, new RevokeLeaseCommand(request.ID, Term: 0, Granted: 0), context)).Header };

    /// <summary>One request of LeaseKeepAlive.</summary>
    public async Task<LeaseKeepAliveResponse> KeepAliveAsync(LeaseKeepAliveRequest request, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        ServedTable here = await table.OpenToWriteAsync(deadline);
        TimeSpan left = await site.LeaseTimeAsync(here, request.ID, renews: true, deadline.Token) ?? throw EtcdErrors.NoLeader.ToException();
        return new LeaseKeepAliveResponse { Header = table.Header(), ID = request.ID, TTL = (long)Math.Ceiling(left.TotalSeconds) };
    }

    public override async Task<LeaseTimeToLiveResponse> LeaseTimeToLive(LeaseTimeToLiveRequest request, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        ServedTable here = await table.OpenToWriteAsync(deadline);
        TimeSpan left = await site.LeaseTimeAsync(here, request.ID, renews: false, deadline.Token) ?? throw EtcdErrors.NoLeader.ToException();
        // The node that leads has answered after everything that was committed before; this one may lag.
        await Freshness.BarrierAsync(here.Group, deadline);
        LeaseTimeToLiveResponse reply = new() { Header = table.Header(), ID = request.ID, TTL = -1 };
        if (left == TimeSpan.Zero || here.Group.Reader.ReadLeases(request.Keys).FirstOrDefault(lease => lease.Id == request.ID) is not { } found)
            return reply;
        reply.TTL = (long)left.TotalSeconds;
        reply.GrantedTTL = found.Ttl;
        if (request.Keys)
            reply.Keys.AddRange(found.Keys.Select(Replies.Bytes));
        return reply;
    }

    public override async Task<LeaseLeasesResponse> LeaseLeases(LeaseLeasesRequest request, ServerCallContext context)
    {
        using CallDeadline deadline = deadlines.Start(context);
        ServedTable here = await table.OpenToWriteAsync(deadline);
        await Freshness.BarrierAsync(here.Group, deadline);
        LeaseLeasesResponse reply = new() { Header = table.Header() };
        reply.Leases.AddRange(here.Group.Reader.ReadLeases(withKeys: false).Select(static lease => new LeaseStatus { ID = lease.Id }));
        return reply;
    }
}
