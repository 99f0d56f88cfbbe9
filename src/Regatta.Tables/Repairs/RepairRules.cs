using Regatta.Core;

namespace Regatta.Tables.Repairs;

/// <summary>Decides whether a snapshot may replace a damaged copy. Uses no files, so the simulator runs it too.</summary>
internal static class RepairRules
{
    /// <summary>Whether a snapshot's history contains the given state. Null if its changelog is too short to tell.</summary>
    public static bool? Contains(ITableReader snapshot, in AppliedState own)
    {
        ChainRead theirs = snapshot.ReadChain(Math.Min(own.Revision, snapshot.Revision));
        return snapshot.Epoch < own.Epoch ? false : theirs.Found ? theirs.Chain == own.Chain : null;
    }
}
