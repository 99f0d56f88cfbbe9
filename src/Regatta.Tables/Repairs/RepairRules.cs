using Regatta.Core;

namespace Regatta.Tables.Repairs;

/// <summary>Uses no files, so the simulator runs it too.</summary>
internal static class RepairRules
{
    /// <summary>Returns null if the snapshot's changelog is too short to tell.</summary>
    public static bool? SnapshotContainsState(ITableReader snapshot, in AppliedState local)
    {
        ChainHashLookup remote = snapshot.ReadChainHash(Math.Min(local.Revision, snapshot.Revision));
        if (snapshot.Epoch < local.Epoch)
            return false;
        if (!remote.Found)
            return null;
        return remote.Chain == local.Chain;
    }
}
