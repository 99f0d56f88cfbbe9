using Regatta.Core;
using Regatta.RaftLog.Log;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Storage.Rocks;
using Regatta.Storage.Stores;
using Regatta.Tables.Site;
using Regatta.Tables.State;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Gives the only node of a follower site a new, empty Raft log that begins where its tables' files end. The upstream sends the rest again.
/// The tables keep their chain hashes, so a fenced table stays fenced.
/// </summary>
internal static class EmptyLogRebuild
{
    /// <summary>Whether the log is known to hold only changes that came from another site.</summary>
    public static bool HoldsOnlyReplicatedChanges(NodeDirectory directory)
    {
        NodeIdentity identity = directory.Identity;
        try
        {
            // Without a catalogue, assume the first epoch of this site.
            SiteEpoch firstEpoch = identity.PredecessorEpoch ?? default;
            SiteEpoch[] epochs = [.. ReadFlushedEpochs(directory, SiteMembership.CatalogueGroupId).DefaultIfEmpty(firstEpoch)];
            if (epochs.Any(directory.MayBeLeaderSite))
                return false;
            // After a handover, the new leader site needs this site's writes up to the point at which each table enters the new epoch.
            SiteEpoch latest = epochs.Max();
            return latest.PromotedBy != identity.SiteId || GroupLifecycle.ListGroupIds(directory.TablesPath)
                .SelectMany(group => ReadFlushedEpochs(directory, group)).All(epoch => epoch >= latest);
        }
        catch (StorageCorruptionException)
        {
            return false;
        }
    }

    /// <summary>Replaces the log, which must be closed. Can be repeated after a crash.</summary>
    /// <exception cref="StorageException">A table has lost its FLUSHED file too. The log is unchanged.</exception>
    public static async Task RunAsync(NodeDirectory directory, RaftLogOptions options, StorageEnvironment environment)
    {
        string newLogPath = Path.Combine(directory.ScratchPath, "log");
        using (FailStop failStop = new())
        using (RaftLogStore log = RaftLogStore.Open(newLogPath, options, failStop))
        {
            foreach (long group in GroupLifecycle.ListGroupIds(directory.TablesPath))
            {
                if (ChooseTableCopy(directory, group, environment) is { } hardState)
                    await log.Enqueue(LogOp.Put(group, hardState)).ConfigureAwait(false);
            }
        }

        DurableFile.SyncDirectory(newLogPath);
        directory.ReplaceLog(newLogPath);
    }

    private static IEnumerable<SiteEpoch> ReadFlushedEpochs(NodeDirectory directory, long group)
    {
        TableCopyStore copies = directory.GetTableCopies(group);
        return copies.CopyIds.Select(name => TableStore.ReadFlushed(copies.PathOf(name)).Epoch);
    }

    // A table has several states while a snapshot replaces it, and only the log knew which one was in use. Each is a state that the
    // upstream had, so take the newest and quarantine the others.
    private static HardState? ChooseTableCopy(NodeDirectory directory, long group, StorageEnvironment environment)
    {
        TableCopyStore copies = directory.GetTableCopies(group);
        (UInt128 Name, AppliedState Flushed)[] candidates =
        [
            .. copies.CopyIds.Select(name => (Name: name, Flushed: TableStore.ReadFlushed(copies.PathOf(name))))
                .OrderByDescending(static copy => (copy.Flushed.Epoch, copy.Flushed.Revision)),
        ];
        if (candidates is not [var newest, .. var others])
            return null;
        AppliedState applied = ReadApplied(copies.PathOf(newest.Name), newest.Flushed, environment);
        foreach ((UInt128 name, _) in others)
            GroupQuarantine.MoveDivergedCopy(directory, group, copies.PathOf(name));
        return new HardState(applied.Term, Vote: 0, applied.Index, applied.Term) { TableCopyId = newest.Name };
    }

    private static AppliedState ReadApplied(string path, AppliedState flushed, StorageEnvironment environment)
    {
        try
        {
            using TableStore store = TableStore.Open(path, flushed.Incarnation, environment);
            return store.Applied;
        }
        catch (StorageCorruptionException)
        {
            // The table is damaged too, and is repaired once it has a log.
            return flushed;
        }
    }
}
