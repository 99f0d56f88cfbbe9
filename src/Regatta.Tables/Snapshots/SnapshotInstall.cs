using Regatta.RaftLog.Log;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.State;

namespace Regatta.Tables.Snapshots;

/// <summary>Replaces a table's database with a fetched snapshot. The table's Raft group must be stopped.</summary>
/// <remarks>
/// The installation is crash-safe, because each of its two steps is durable before anything else happens. Step 1 moves the files to
/// <c>tables/GROUP/NAME</c>. Step 2 updates the Raft log and switches to the new database in a single write. After a crash before step 1,
/// the completed download is reused. After a crash between the steps, the next start keeps the old database and deletes the new one. After
/// step 2, it deletes the old one.
/// </remarks>
internal static class SnapshotInstall
{
    /// <summary>Replaces the state of a table that is open. Its readers keep the former state until they end.</summary>
    /// <param name="replaced">
    /// Set if the old copy has diverged from the leader's history: the copy is quarantined with this record, and its log is deleted. Null
    /// if the old copy is merely behind.
    /// </param>
    /// <returns>False if the table had already reached the snapshot's index, in which case the snapshot is discarded.</returns>
    /// <exception cref="InvalidOperationException">
    /// The log starts after the snapshot, so a newer one is needed. Nothing was changed.
    /// </exception>
    /// <exception cref="InvalidDataException">The snapshot does not contain what it should. Nothing was changed.</exception>
    /// <exception cref="StorageException">The snapshot is damaged, or the disk cannot be written.</exception>
    public static bool Run(StoredGroupState state, RaftLogStore log, FetchedSnapshot snapshot, ReplacedHistory? replaced)
    {
        if (replaced is null && state.Store.Applied.Index >= snapshot.Applied.Index)
        {
            snapshot.Paths.Remove();
            return false;
        }

        if (snapshot.Applied.Epoch > state.Store.Epoch)
            replaced = replaced is null ? null : replaced with { Epoch = snapshot.Applied.Epoch.Number };
        EntryLog entries = new(log, snapshot.Group);
        entries.OpenForSwitch();
        UInt128 name = state.Add(snapshot.Paths.State);
        StateSwitch next = Switch(snapshot, name) with { IsOtherHistory = replaced is not null };
        string former = state.Directory;
        Task SwitchAsync()
        {
            replaced?.Write(former);
            return entries.SwitchAsync(next);
        }

        state.Use(name, snapshot.Applied, SwitchAsync, endsReaders: replaced is not null);
        snapshot.Paths.Remove();
        return true;
    }

    /// <summary>Installs the snapshot of a table that is not on this disk yet, and records this node's vote in the same write.</summary>
    /// <param name="vote">
    /// The id of the leader that served the snapshot. This node may have voted for that leader before losing its disk, and must not vote
    /// for another node in the same term.
    /// </param>
    /// <exception cref="StorageException">The disk cannot be written.</exception>
    public static async Task RunAsync(TableStates states, RaftLogStore log, FetchedSnapshot snapshot, long vote)
    {
        EntryLog entries = new(log, snapshot.Group);
        entries.OpenForSwitch();
        UInt128 name = states.Add(snapshot.Paths.State);
        await entries.SwitchAsync(Switch(snapshot, name) with { Vote = vote }).ConfigureAwait(false);
        snapshot.Paths.Remove();
    }

    private static StateSwitch Switch(FetchedSnapshot snapshot, UInt128 name) =>
        new(name, snapshot.Applied.Index, snapshot.Applied.Term) { LeaderTerm = snapshot.LeaderTerm, Members = snapshot.Members };
}
