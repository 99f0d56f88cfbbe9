using Regatta.RaftLog.Log;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.State;

namespace Regatta.Tables.Snapshots;

/// <summary>Replaces a table's database with a downloaded snapshot. The table's Raft group must be stopped.</summary>
/// <remarks>
/// <para>
/// Installation takes two durable steps. Step 1 moves the files to <c>tables/GROUP/NAME</c>. Step 2 updates the Raft log and switches to
/// the new database in a single write.
/// </para>
/// <para>
/// A crash is safe at any point. If it happens before step 1, the restarted node reuses the download. If it happens between the steps, the
/// node keeps the old database and deletes the new one. If it happens after step 2, the node deletes the old one.
/// </para>
/// </remarks>
internal static class SnapshotInstall
{
    /// <summary>
    /// Replaces the database of an open table with a snapshot. Running reads finish on the old copy, unless it has diverged.
    /// </summary>
    /// <param name="replaced">
    /// Null if the old copy is merely behind. If it has diverged from the leader's history, this describes the lost revisions. The old copy
    /// is then quarantined with this description, and its log is deleted.
    /// </param>
    /// <returns>False if the snapshot is discarded, because it would neither advance nor repair the table.</returns>
    /// <exception cref="InvalidOperationException">
    /// The Raft log starts after the snapshot's index, so a newer snapshot is needed. Nothing was changed.
    /// </exception>
    /// <exception cref="InvalidDataException">The snapshot's files do not have the expected applied state. Nothing was changed.</exception>
    /// <exception cref="StorageException">The snapshot is damaged, or the disk cannot be written.</exception>
    public static bool Run(RocksGroupStorage storage, RaftLogStore log, FetchedSnapshot snapshot, ReplacedHistory? replaced)
    {
        long entriesAhead = snapshot.Applied.Index - storage.Store.Applied.Index;
        if (replaced is null && (entriesAhead < 0 || (entriesAhead == 0 && storage.Current.Damage is null)))
        {
            snapshot.Paths.Remove();
            return false;
        }

        if (snapshot.Applied.Epoch > storage.Store.Epoch)
            replaced = replaced is null ? null : replaced with { Epoch = snapshot.Applied.Epoch.Number };
        EntryLog entries = new(log, snapshot.Group);
        entries.OpenForSnapshotInstall();
        UInt128 copyId = storage.AddCopy(snapshot.Paths.CompleteFilesDirectory);
        SnapshotMetadata metadata = CreateMetadata(snapshot, copyId) with { HasDiverged = replaced is not null };
        string oldDirectory = storage.Directory;
        Task SwitchAsync()
        {
            replaced?.Write(oldDirectory);
            return entries.InstallSnapshotAsync(metadata);
        }

        storage.SwitchTo(copyId, snapshot.Applied, SwitchAsync, cancelReads: replaced is not null);
        snapshot.Paths.Remove();
        return true;
    }

    /// <summary>Installs the snapshot of a table that is not open, and records a Raft vote in the same write.</summary>
    /// <param name="vote">
    /// The node id to record as this node's vote: that of the leader that served the snapshot. This node may have voted for that leader
    /// before losing its disk, and must not vote for another node in the same term. 0 if the node has kept its votes.
    /// </param>
    /// <exception cref="StorageException">The disk cannot be written.</exception>
    public static async Task RunAsync(TableCopyStore copies, RaftLogStore log, FetchedSnapshot snapshot, long vote)
    {
        EntryLog entries = new(log, snapshot.Group);
        entries.OpenForSnapshotInstall();
        UInt128 copyId = copies.Add(snapshot.Paths.CompleteFilesDirectory);
        await entries.InstallSnapshotAsync(CreateMetadata(snapshot, copyId) with { Vote = vote }).ConfigureAwait(false);
        snapshot.Paths.Remove();
    }

    private static SnapshotMetadata CreateMetadata(FetchedSnapshot snapshot, UInt128 copyId) =>
        new(copyId, snapshot.Applied.Index, snapshot.Applied.Term) { LeaderTerm = snapshot.LeaderTerm, Members = snapshot.Members };
}
