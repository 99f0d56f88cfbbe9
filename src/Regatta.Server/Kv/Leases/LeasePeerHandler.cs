using Regatta.Protocol.Peer;
using Regatta.Server.Catalogue;
using Regatta.Server.Peers;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Kv.Leases;

/// <summary>Renews leases for other nodes, and tells them the leases' remaining time.</summary>
internal sealed class LeasePeerHandler(ServedTables tables, Lessor lessor) : IPeerRequestHandler
{
    public IEnumerable<PeerRoute> Routes =>
    [
        new(Kind.LeaseTime, async (request, token) => new() { LeaseTime = await GetLeaseTimeAsync(request.LeaseTime, token) }),
        // A node of 1.0.0-rc.3 writes no checkpoint of leases until every peer has given this answer.
        new(Kind.LeaseFormat, static _ => new() { UnderstandsLeaseCheckpoints = true }),
    ];

    private async Task<LeaseTimeResponse> GetLeaseTimeAsync(LeaseTimeRequest request, CancellationToken token)
    {
        TimeSpan[] remaining = await lessor.GetRemainingTtlsAsync(tables.Get(request.Table), request.Ids, request.Renews, token)
            ?? throw ServerError.NoLeader.ToException();
        return new() { LeftMs = { remaining.Select(static ttl => (long)Math.Ceiling(ttl.TotalMilliseconds)) } };
    }
}
