using System.IO.Hashing;

namespace Regatta.Tables.Snapshots;

internal static class StagedSnapshotHash
{
    /// <summary>Hash of the snapshot's content; the same on all nodes that have it.</summary>
    public static UInt128 ComputeHash(SnapshotManifest manifest)
    {
        using MemoryStream bytes = new();
        using BinaryWriter writer = new(bytes);
        // Leave the fields that differ between nodes out of the hash: the snapshot's id and the serving node's term.
        (manifest with { Id = Guid.Empty, LeaderTerm = 0 }).WriteTo(writer);
        writer.Flush();
        return XxHash128.HashToUInt128(bytes.GetBuffer().AsSpan(0, (int)bytes.Length));
    }
}
