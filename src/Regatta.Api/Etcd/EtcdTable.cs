using System.Buffers.Binary;
using System.IO.Hashing;
using Google.Protobuf;
using Regatta.Protocol.Etcd;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;

namespace Regatta.Api.Etcd;

/// <summary>
/// Presents one table to etcd's clients as a whole etcd cluster: holds its name and builds etcd's response headers. Thread-safe.
/// </summary>
internal sealed class EtcdTable(ByteString name, TableCatalogue catalogue, ServerOptions options)
{
    public ByteString Name => name;

    public ResponseHeader Header(in ReplyHeader header) =>
        new()
        {
            ClusterId = ClusterId(header.GroupId),
            MemberId = (ulong)options.RaftNodeId,
            Revision = header.Revision,
            RaftTerm = (ulong)header.Term,
        };

    /// <summary>A hash of the table's incarnation. It is the same at every site, as their revisions are comparable.</summary>
    private ulong ClusterId(long groupId)
    {
        Span<byte> bytes = stackalloc byte[24];
        catalogue.History.TryWriteBytes(bytes);
        BinaryPrimitives.WriteInt64LittleEndian(bytes[16..], CatalogueKeys.NumberIn(groupId));
        return XxHash3.HashToUInt64(bytes) | 1;
    }
}
