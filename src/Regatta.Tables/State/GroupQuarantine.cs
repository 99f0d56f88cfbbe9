using System.Globalization;
using Regatta.RaftLog.Log;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Files;
using Regatta.Storage.Stores;

namespace Regatta.Tables.State;

/// <summary>
/// Moves a Raft group's data to the quarantine directory instead of deleting it. Its databases go to <c>quarantine/GROUP/states</c>, and
/// its log to <c>quarantine/GROUP/log</c>. The group can be restored from there, or opened by another node.
/// </summary>
/// <remarks>
/// The log is copied and synced before the original is deleted, so a crash cannot lose it. The databases are moved last. Calling again
/// completes an interrupted move.
/// </remarks>
internal static class GroupQuarantine
{
    private const string LogName = "log";
    internal const string StatesName = "states";

    /// <summary>The number of bytes per write batch when a log is copied to quarantine.</summary>
    private const long BatchBytes = 4 << 20;

    private static readonly RaftLogOptions SmallLog = new() { WriteBufferBytes = 4 << 20, WriteBuffers = 2, BlockCacheBytes = 1 << 20 };

    /// <summary>Moves a Raft group's log and databases to quarantine.</summary>
    /// <returns>The directory to which they were moved.</returns>
    /// <exception cref="IOException">The move is incomplete. The data that was not moved is unchanged.</exception>
    /// <exception cref="InvalidDataException">A record in the group's log is damaged. The group was not moved.</exception>
    public static async Task<string> MoveAsync(NodeDirectory directory, RaftLogStore log, long group)
    {
        string target = Unfinished(directory.QuarantinePath(group));
        DurableFile.CreateDirectory(target);
        if (log.ReadHardState(group) is not null)
        {
            await CopyLogAsync(log, group, target).ConfigureAwait(false);
            await log.DropAsync(group).ConfigureAwait(false);
        }
        else
        {
            log.Scan(group, 1, long.MaxValue - 1, (index, _) =>
                throw log.Damaged(group, $"entry {index}", "the group has entries, but no record of its term and snapshot index"));
        }

        directory.States(group).MoveTo(Path.Combine(target, StatesName));
        return target;
    }

    /// <summary>Copies a stopped group's log to the directory that <see cref="Keep"/> will use next.</summary>
    public static Task CopyLogAsync(NodeDirectory directory, RaftLogStore log, long group)
    {
        string target = Unfinished(directory.QuarantinePath(group));
        DurableFile.CreateDirectory(target);
        return log.ReadHardState(group) is null ? Task.CompletedTask : CopyLogAsync(log, group, target);
    }

    /// <summary>Durably moves a table's old, diverged database to quarantine.</summary>
    /// <param name="state">The database's directory. The database must be closed.</param>
    public static void Keep(NodeDirectory directory, long group, string state)
    {
        string target = Unfinished(directory.QuarantinePath(group));
        string states = Path.Combine(target, StatesName);
        DurableFile.CreateDirectory(states);
        DurableFile.MoveDirectory(state, Path.Combine(states, Path.GetFileName(state)));
    }

    /// <summary>Deletes a table's old copies that hold no discarded writes, such as those that repairs have kept.</summary>
    public static void DropSpareCopies(NodeDirectory directory, GroupSpec spec)
    {
        foreach (ReplacedState copy in ReplacedHistory.All(directory))
        {
            if (copy.GroupId == spec.GroupId && copy.History.Table == spec.Name && !copy.History.HasLostRevisions)
                TableStore.Drop(copy.Directory);
        }
    }

    /// <summary>Parses the Raft group id from the name of a quarantine directory.</summary>
    public static long GroupOf(string directory) => long.Parse(Path.GetFileName(directory).Split('-')[0], CultureInfo.InvariantCulture);

    /// <summary>
    /// Chooses the directory in which to quarantine a group. Adds a numeric suffix if the group was quarantined before, but reuses the
    /// directory of an interrupted move.
    /// </summary>
    private static string Unfinished(string path)
    {
        string candidate = path;
        for (int again = 2; Directory.Exists(Path.Combine(candidate, StatesName)); again++)
            candidate = $"{path}-{again}";
        return candidate;
    }

    private static async Task CopyLogAsync(RaftLogStore source, long group, string target)
    {
        string finished = Path.Combine(target, LogName);
        string staging = finished + ".creating";
        foreach (string leftover in new[] { staging, finished }.Where(Directory.Exists))
            Directory.Delete(leftover, recursive: true);
        using (FailStop failStop = new())
        using (RaftLogStore copy = RaftLogStore.Open(staging, SmallLog, failStop))
        {
            await copy.Enqueue(LogOp.Put(group, source.ReadHardState(group)!.Value)).ConfigureAwait(false);
            List<LogOp> batch = [];
            for (long next = 1; FillBatch(source, group, next, batch); next = batch[^1].Index + 1)
            {
                await copy.Budget.TakeAsync(batch.Sum(op => (long)op.Record!.Length), CancellationToken.None).ConfigureAwait(false);
                await copy.Enqueue([.. batch]).ConfigureAwait(false);
            }
        }

        DurableFile.SyncDirectory(staging);
        DurableFile.MoveDirectory(staging, finished);
    }

    private static bool FillBatch(RaftLogStore source, long group, long from, List<LogOp> batch)
    {
        long bytes = 0;
        batch.Clear();
        source.Scan(group, from, long.MaxValue - 1, (index, record) =>
        {
            batch.Add(LogOp.Put(group, index, record));
            bytes += record.Length;
            return bytes < BatchBytes;
        });
        return batch.Count > 0;
    }
}
