using Regatta.Core;
using Regatta.Tables.Snapshots;

namespace Regatta.Tables.Hosting;

/// <summary>Says which snapshot <see cref="SnapshotStaging"/> fetches.</summary>
internal sealed record StagingRequest(long MinRevision)
{
    public SnapshotPurpose Purpose { get; init; }

    /// <summary>If the snapshot was taken from a different table, that table's incarnation; otherwise null.</summary>
    public Incarnation? SourceTable { get; init; }

    /// <summary>The snapshot's files, if this node has built them itself.</summary>
    public BuiltSnapshot? Built { get; init; }

    /// <summary>The hash of the snapshot, if another node of this site has staged and checked it. Otherwise 0.</summary>
    public UInt128 StagedHash { get; init; }

    public SnapshotOpenRequest ToOpenRequest() => new(0, MinRevision, Purpose switch
    {
        SnapshotPurpose.FreeSpace => SnapshotOpenRequest.CompactedSentinelHash,
        SnapshotPurpose.Content => SnapshotOpenRequest.ContentSentinelHash,
        _ => StagedHash,
    });
}
