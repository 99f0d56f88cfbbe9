using Regatta.Core;
using Regatta.Storage.Stores;
using Regatta.Tables.Snapshots;

namespace Regatta.Tables.Hosting;

/// <summary>Checks that a snapshot for <see cref="SnapshotPurpose.History"/> only adds to what the table has.</summary>
internal static class HistorySnapshotCheck
{
    /// <returns>Why the snapshot must not replace the table, or null if it may.</returns>
    public static string? FindProblem(TableStore snapshot, in AppliedState table)
    {
        if (snapshot.Revision < table.Revision || snapshot.CompactRevision < table.Compacted)
            return "the snapshot is older than the table";
        if (snapshot.OldestRevision == 0 || snapshot.OldestRevision > table.HistoryOmittedThrough)
            return "the snapshot has no more history than the table";
        if (snapshot.ReadChainHash(table.Revision) is not { Found: true } found || found.Chain != table.Chain)
            return "the snapshot has another history than the table";
        return null;
    }
}
