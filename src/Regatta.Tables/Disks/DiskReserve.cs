using Regatta.Core;

namespace Regatta.Tables.Disks;

/// <summary>
/// Decides which commands are still accepted when disk space is low: those that add no data, and those replicated from the leader site.
/// </summary>
internal static class DiskReserve
{
    /// <summary>
    /// Commands that cannot add data, and all commands from the leader site. Their order is fixed: deletes that free space may come after
    /// puts.
    /// </summary>
    public static bool Admits(TableCommand command) => command switch
    {
        DeleteRangeCommand or DummyCommand or ReplicatedBatch or InstallCommand or EpochCommand or BreakCommand or RetireCommand => true,
        // A full disk must not prevent an abort or a hotfix. The server starts no release while space is low.
        ReleaseCommand => true,
        TxnCommand txn => !txn.Operations.Any(static operation => operation is TxnOp.Put),
        _ => false,
    };
}
