using Regatta.Core;

namespace Regatta.Tables.Repairs;

/// <summary>Uses no files, so the simulator runs it too.</summary>
internal static class RepairRules
{
    /// <summary>Returns null if the snapshot's changelog is too short to tell.</summary>
    public static bool? SnapshotContainsState(ITableReader snapshot, in AppliedState local)
    {
        ChainHashLookup remote = snapshot.ReadChainHash(Math.Min(local.Revision, snapshot.Revision));
        return snapshot.Epoch < local.Epoch ? false : remote.Found ? remote.Chain == local.Chain : null;
    }
}
