using Regatta.Core;
using Regatta.Storage.Formats;
using Regatta.Storage.Rocks;

namespace Regatta.Storage.Stores;

// This part works on the directory of a table that need not be open.
public sealed partial class TableStore
{
    /// <summary>
    /// Returns the last Raft index and revision known to be on disk for the table or checkpoint in <paramref name="directory"/>. Works
    /// whether or not the table is open.
    /// </summary>
    /// <exception cref="StorageCorruptionException">The directory's <c>FLUSHED</c> file is missing or damaged.</exception>
    public static AppliedState ReadFlushed(string directory) => FlushedStateFile.Read(Path.GetFullPath(directory));

    /// <summary>
    /// Deletes a closed table's directory, if it exists. If a crash interrupts the deletion, the next start completes it.
    /// </summary>
    public static void Drop(string directory) => AtomicTableDirectory.Drop(Path.GetFullPath(directory));

    /// <summary>
    /// Durably sets the applied index and term of a snapshot from another site, so that they refer to this site's Raft log. The table in
    /// <paramref name="directory"/> must be closed. Safe to repeat after a crash.
    /// </summary>
    /// <param name="index">Index of the entry that installs the snapshot.</param>
    /// <exception cref="StorageException">The snapshot is damaged, or the disk cannot be written.</exception>
    public static void SetAppliedIndexAndTerm(string directory, long index, long term, StorageEnvironment environment) =>
        RewriteAppliedState(directory, environment, state => state with { Index = index, Term = term });

    /// <summary>
    /// Durably gives a copy of a table a new identity, so that it can be used as a different table. Resets the copy's applied index, term
    /// and epoch. The copy must be closed.
    /// </summary>
    public static void ChangeIncarnation(string directory, Incarnation incarnation, StorageEnvironment environment) =>
        RewriteAppliedState(
            directory, environment,
            state => state with { Index = 0, Term = 0, Incarnation = incarnation, Epoch = default, HistoryOmittedThrough = 0 });

    /// <summary>
    /// Creates the empty store that replaces this site's copy of a table when the copy is erased. The index and term identify the Raft
    /// entry that erases it. The new store reports all revisions up to <c>former.Revision</c> as compacted.
    /// </summary>
    public static void CreateEmptyForErasedCopy(
        string directory, AppliedState former, long index, long term, StorageEnvironment environment)
    {
        AtomicTableDirectory.Create(Path.GetFullPath(directory), former.Incarnation, environment);
        RewriteAppliedState(directory, environment, state => state with { Index = index, Term = term, Compacted = former.Revision });
    }

    private static void RewriteAppliedState(string directory, StorageEnvironment environment, Func<AppliedState, AppliedState> change)
    {
        ArgumentNullException.ThrowIfNull(environment);
        string fullPath = Path.GetFullPath(directory);
        using TableDatabase database = TableDatabase.Open(fullPath, environment, create: false);
        using DatabasePin pin = database.Pin();
        AppliedState oldState = AppliedStateStorage.Read(database, database.PointReadOptions);
        AppliedState newState = change(oldState) with { IsPendingDeleteOrReplace = false };
        // A copy that becomes another table begins a new history, unless it is staged. Each ring gets a copy of a staged table, and clients
        // that switch to the copy must still be able to read past revisions.
        bool keepsHistory = newState.Incarnation == oldState.Incarnation || newState.Staging.IsStaged;
        bool hasHistory = keepsHistory && AppliedStateStorage.IsHistoryIndexComplete(database);
        TableBatch.WriteOnce(database, batch =>
        {
            AppliedStateStorage.Put(batch, newState, hasHistory);
            // Renewals do not update a copy, so its deadlines of leases are out of date.
            batch.DeleteRaw(Family.Meta, HistoryRecord.LeaseClockKey);
        });
        database.Flush();
        FlushedStateFile.Write(fullPath, newState);
    }
}
