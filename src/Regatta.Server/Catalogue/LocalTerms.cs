using System.Buffers.Binary;
using System.IO.Hashing;
using Google.Protobuf;

namespace Regatta.Server.Catalogue;

/// <summary>
/// Gives this node's Raft term of a table, with an id that says which other terms it can be compared with. Clients take a node for stale if
/// it has a lower term under the same id. Thread-safe.
/// </summary>
/// <param name="site">Id of this site.</param>
internal sealed class LocalTerms(Guid site, ServedTables tables)
{
    /// <summary>
    /// The id covers everything that counts terms separately: each site holds its own elections, each incarnation has its own Raft group,
    /// and a site that continues from copied data directories uses terms again after its history break.
    /// </summary>
    /// <returns>Zeros: this node does not have the table.</returns>
    public (ulong ClusterId, long Term) Of(ByteString name)
    {
        if ((tables.FindReplaced(name) ?? tables.Find(name)) is not { } table)
            return default;
        Span<byte> bytes = stackalloc byte[32];
        site.TryWriteBytes(bytes);
        BinaryPrimitives.WriteInt64LittleEndian(bytes[16..], table.Incarnation.Number);
        BinaryPrimitives.WriteInt64LittleEndian(bytes[24..], table.Group.Reader.Break.Revision);
        return (XxHash3.HashToUInt64(bytes) | 1, table.Group.Term);
    }
}
