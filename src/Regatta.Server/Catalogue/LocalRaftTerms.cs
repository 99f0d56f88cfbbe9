using System.Buffers.Binary;
using System.IO.Hashing;
using Google.Protobuf;

namespace Regatta.Server.Catalogue;

/// <summary>
/// Provides a table's Raft term on this node, and a cluster id within which terms are comparable. Clients consider a node stale if it
/// reports a lower term than they have seen for the same cluster id. Thread-safe.
/// </summary>
internal sealed class LocalRaftTerms(Guid siteId, ServedTables tables)
{
    /// <summary>
    /// Returns a table's cluster id and Raft term. Terms are comparable only within one cluster id, so each site has its own id, and a
    /// recreated table gets a new one. The id also changes at a history break, because a site recovered from copied data directories reuses
    /// terms.
    /// </summary>
    /// <returns>Zeros if this node does not have the table.</returns>
    public (ulong ClusterId, long Term) Get(ByteString name)
    {
        if ((tables.FindReplaced(name) ?? tables.Find(name)) is not { } table)
            return default;
        Span<byte> bytes = stackalloc byte[32];
        siteId.TryWriteBytes(bytes);
        BinaryPrimitives.WriteInt64LittleEndian(bytes[16..], table.Incarnation.Number);
        BinaryPrimitives.WriteInt64LittleEndian(bytes[24..], table.Group.Reader.Break.Revision);
        return (XxHash3.HashToUInt64(bytes) | 1, table.Group.Term);
    }
}
