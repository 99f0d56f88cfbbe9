using Regatta.Core;

namespace Regatta.Tables.Disks;

/// <summary>Decides which commands may use the disk space below the low-water mark. See docs/design/storage.md#full-disks.</summary>
internal static class LowDiskWritePolicy
{
    /// <summary>
    /// From this size on, a table stops replicating puts at the low-water mark. That leaves the reserve to the small tables, and to a
    /// snapshot of the table once it has shrunk.
    /// </summary>
    public const long LargeTableBytes = 16 << 20;

    public static DiskLevel GetWorstAllowedLevel(TableCommand command, long tableBytes) => command switch
    {
        // These are tiny. Deleting or replacing a table needs them, and so does a handover to a site with more space.
        MarkRetiringCommand or InstallCommand or EpochCommand or BreakCommand => DiskLevel.Full,
        // A renewal waits for this. It clears each stored deadline only once, and a full disk accepts no new ones.
        CheckpointLeasesCommand { OnlyClears: true } => DiskLevel.Full,
        DeleteRangeCommand or DummyCommand or RevokeLeaseCommand or CheckpointLeasesCommand or CompactCommand => DiskLevel.Low,
        // Low space must not prevent the abort of a staged release, or a hotfix. The server starts no new release while space is low.
        ReleaseCommand => DiskLevel.Low,
        TxnCommand txn when !txn.Operations.Any(static operation => operation is TxnOp.Put) => DiskLevel.Low,
        ReplicatedBatch batch when tableBytes < LargeTableBytes
            || batch.Commands.All(change => GetWorstAllowedLevel(change, tableBytes) != DiskLevel.Normal) => DiskLevel.Low,
        _ => DiskLevel.Normal,
    };
}
