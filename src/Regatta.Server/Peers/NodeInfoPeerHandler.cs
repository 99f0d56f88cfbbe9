using Regatta.Protocol.Peer;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Kind = Regatta.Protocol.Peer.NodeRequest.RequestOneofCase;

namespace Regatta.Server.Peers;

/// <summary>Tells other nodes this node's addresses and limits, and which revision it had at a given time.</summary>
internal sealed class NodeInfoPeerHandler(NodeAdminClient nodes, NodeAddresses addresses, ServedTables tables, ServerOptions options)
    : IPeerRequestHandler
{
    public IEnumerable<PeerRoute> Routes =>
    [
        new(Kind.Member, _ => new() { Member = nodes.LocalMember() }),
        new(Kind.ReplicationUrl, _ => new() { ReplicationUrl = nodes.ReplicationUrl }),
        new(Kind.EtcdUrl, request => new() { EtcdUrl = new() { Url = addresses.EtcdUrlOf(request.EtcdUrl.Table.DecodeName()) } }),
        new(Kind.TableLimit, _ => new() { TableLimit = new() { Most = options.OpenFiles.MaxTables } }),
        new(Kind.RevisionAt, request => new() { RevisionAt = new() { Revision = (ulong)RevisionAt(request.RevisionAt) } }),
    ];

    private long RevisionAt(RevisionAtRequest request) =>
        RevisionTimes.RevisionAt(tables.Get(request.Table).Group.Reader, DateTimeOffset.FromUnixTimeMilliseconds(request.TimeMs));
}
