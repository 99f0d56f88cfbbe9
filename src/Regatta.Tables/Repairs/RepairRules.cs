using Regatta.Core;

namespace Regatta.Tables.Repairs;

/// <summary>Decides whether a snapshot may replace a damaged copy. Uses no files, so the simulator runs it too.</summary>
internal static class RepairRules
{
    /// <summary>Whether a snapshot's history contains the given state. Null if its changelog is too short to tell.</summary>
    public static bool? SnapshotContainsState(ITableReader snapshot, in AppliedState local)
    {
        ChainHashLookup remote = snapshot.ReadChainHash(Math.Min(local.Revision, snapshot.Revision));
        return snapshot.Epoch < local.Epoch ? false : remote.Found ? remote.Chain == local.Chain : null;
    }
}
