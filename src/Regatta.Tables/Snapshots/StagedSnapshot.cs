using System.IO.Hashing;

namespace Regatta.Tables.Snapshots;

/// <summary>
/// A snapshot of the leader site that is complete on this node's disk and may become the table's state. Named after the
/// hash of its content.
/// </summary>
internal static class StagedSnapshot
{
    /// <summary>Hash of the snapshot's content; the same on all nodes that have it.</summary>
    public static UInt128 HashOf(SnapshotManifest manifest)
    {
        using MemoryStream bytes = new();
        using BinaryWriter writer = new(bytes);
        // Without the fields that differ between nodes: the snapshot's id and the serving node's term.
        (manifest with { Id = Guid.Empty, LeaderTerm = 0 }).WriteTo(writer);
        writer.Flush();
        return XxHash128.HashToUInt128(bytes.GetBuffer().AsSpan(0, (int)bytes.Length));
    }
}
