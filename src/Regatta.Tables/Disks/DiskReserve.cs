using Regatta.Core;

namespace Regatta.Tables.Disks;

/// <summary>
/// Decides which commands are still accepted when disk space is low: those that add no data, and those replicated from the leader site.
/// </summary>
internal static class DiskReserve
{
    /// <summary>
    /// Whether a command is accepted while disk space is low. Commands replicated from the leader site always are: they must be applied in
    /// order, so refusing a put would block later deletes that free space.
    /// </summary>
    public static bool Admits(TableCommand command) => command switch
    {
        DeleteRangeCommand or DummyCommand or ReplicatedBatch or InstallCommand or EpochCommand or BreakCommand or RetireCommand => true,
        // A full disk must not prevent the abort of a staged release, or a hotfix. The server starts no new release while space is low.
        ReleaseCommand => true,
        TxnCommand txn => !txn.Operations.Any(static operation => operation is TxnOp.Put),
        _ => false,
    };
}
