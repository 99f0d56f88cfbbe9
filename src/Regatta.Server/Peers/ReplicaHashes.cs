using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;

namespace Regatta.Server.Peers;

/// <param name="ContentHash">The hash of the table's content; null if only the chain hash was requested.</param>
/// <param name="Chain">The chain hash, which is a running hash of all changes up to the revision.</param>
/// <param name="Failure">Why the node could not compute the hashes; null on success.</param>
internal sealed record ReplicaHashes(long NodeId, long Revision, TableHash? ContentHash, ChainHash Chain, ServerError? Failure)
{
    /// <summary>If true, retry with a newer revision.</summary>
    public bool IsPastRevision => Failure?.Kind == ErrorKind.OutOfRange;

    public static ReplicaHashes Failed(long nodeId, long revision, ServerError failure) => new(nodeId, revision, null, default, failure);

    /// <exception cref="IOException">A hash is malformed.</exception>
    public static ReplicaHashes FromMessage(NodeHash message) => new(
        (long)message.NodeId,
        (long)message.Revision,
        message.Hash.IsEmpty ? null : new TableHash(WireBytes.DecodeHash(message.Hash)),
        new ChainHash(WireBytes.DecodeHash(message.ChainHash)),
        null);

    public NodeHash ToMessage() => new()
    {
        NodeId = (ulong)NodeId,
        Revision = (ulong)Revision,
        Hash = ContentHash is { } content ? WireBytes.EncodeHash(content.Value) : ByteString.Empty,
        ChainHash = Failure is null ? WireBytes.EncodeHash(Chain) : ByteString.Empty,
        Error = Failure?.Message ?? "",
    };
}
