using Google.Protobuf;
using Regatta.Protocol.Etcd;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Api.Etcd;

/// <summary>
/// Presents one table to etcd's clients as a whole etcd cluster: holds its name and builds etcd's response headers. Thread-safe.
/// </summary>
internal sealed class EtcdTableIdentity(ByteString name, LocalRaftTerms terms, ServerOptions options)
{
    public ByteString Name => name;

    /// <summary>
    /// Builds etcd's response header from the given header's revision and this node's own ids and Raft term. The rest of the given header
    /// is ignored, because it describes the leader site if the call was forwarded.
    /// </summary>
    public ResponseHeader CreateResponseHeader(in ReplyHeader header)
    {
        (ulong clusterId, long term) = terms.Get(name);
        return new() { ClusterId = clusterId, MemberId = (ulong)options.RaftNodeId, Revision = header.Revision, RaftTerm = (ulong)term };
    }
}
