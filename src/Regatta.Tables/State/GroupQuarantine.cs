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
    private const string LogDirectoryName = "log";
    internal const string CopiesDirectoryName = "states";

    private const long LogCopyBatchBytes = 4 << 20;

    private static readonly RaftLogOptions SmallLogOptions =
        new() { WriteBufferBytes = 4 << 20, MaxWriteBuffers = 2, BlockCacheBytes = 1 << 20 };

    /// <returns>The directory to which they were moved.</returns>
    /// <exception cref="IOException">The move is incomplete. The data that was not moved is unchanged.</exception>
    /// <exception cref="InvalidDataException">A record in the group's log is damaged. The group was not moved.</exception>
    public static async Task<string> MoveAsync(NodeDirectory directory, RaftLogStore log, long group)
    {
        string target = ChooseDirectory(directory.QuarantinePath(group));
        DurableFile.CreateDirectory(target);
        if (log.ReadHardState(group) is not null)
        {
            await CopyLogAsync(log, group, target).ConfigureAwait(false);
            await log.DropAsync(group).ConfigureAwait(false);
        }
        else
        {
            log.Scan(group, 1, long.MaxValue - 1, (index, _) =>
                throw log.DamageError(group, $"entry {index}", "the group has entries, but no record of its term and snapshot index"));
        }

        directory.GetTableCopies(group).MoveTo(Path.Combine(target, CopiesDirectoryName));
        return target;
    }

    /// <summary>Copies a stopped group's log to the directory that <see cref="MoveDivergedCopy"/> will use next.</summary>
    public static Task CopyLogAsync(NodeDirectory directory, RaftLogStore log, long group)
    {
        string target = ChooseDirectory(directory.QuarantinePath(group));
        DurableFile.CreateDirectory(target);
        return log.ReadHardState(group) is null ? Task.CompletedTask : CopyLogAsync(log, group, target);
    }

    /// <summary>Durably moves a table's old, diverged database to quarantine.</summary>
    /// <param name="copyPath">The database's directory. The database must be closed.</param>
    public static void MoveDivergedCopy(NodeDirectory directory, long group, string copyPath)
    {
        string target = ChooseDirectory(directory.QuarantinePath(group));
        string copies = Path.Combine(target, CopiesDirectoryName);
        DurableFile.CreateDirectory(copies);
        DurableFile.MoveDirectory(copyPath, Path.Combine(copies, Path.GetFileName(copyPath)));
    }

    /// <summary>Deletes a table's old copies that hold no discarded writes, such as those that repairs have kept.</summary>
    public static void DropCopiesWithoutLostWrites(NodeDirectory directory, GroupSpec spec)
    {
        foreach (ReplacedCopy copy in ReplacedHistory.ListAll(directory))
        {
            if (copy.GroupId == spec.GroupId && copy.History.Table == spec.Name && !copy.History.HasLostRevisions)
                TableStore.Drop(copy.QuarantineDirectory);
        }
    }

    public static long ParseGroupId(string directory) =>
        long.Parse(Path.GetFileName(directory).Split('-')[0], CultureInfo.InvariantCulture);

    /// <summary>Adds a numeric suffix if the group was quarantined before, but reuses the directory of an interrupted move.</summary>
    private static string ChooseDirectory(string path)
    {
        string candidate = path;
        for (int suffix = 2; Directory.Exists(Path.Combine(candidate, CopiesDirectoryName)); suffix++)
            candidate = $"{path}-{suffix}";
        return candidate;
    }

    private static async Task CopyLogAsync(RaftLogStore source, long group, string target)
    {
        string logPath = Path.Combine(target, LogDirectoryName);
        string tempPath = logPath + ".creating";
        foreach (string leftover in new[] { tempPath, logPath }.Where(Directory.Exists))
            Directory.Delete(leftover, recursive: true);
        using (FailStop failStop = new())
        using (RaftLogStore copy = RaftLogStore.Open(tempPath, SmallLogOptions, failStop))
        {
            await copy.Enqueue(LogOp.Put(group, source.ReadHardState(group)!.Value)).ConfigureAwait(false);
            List<LogOp> batch = [];
            for (long next = 1; FillBatch(source, group, next, batch); next = batch[^1].Index + 1)
            {
                await copy.UnsyncedBytesBudget.ReserveAsync(batch.Sum(op => (long)op.Record!.Length), CancellationToken.None)
                    .ConfigureAwait(false);
                await copy.Enqueue([.. batch]).ConfigureAwait(false);
            }
        }

        DurableFile.SyncDirectory(tempPath);
        DurableFile.MoveDirectory(tempPath, logPath);
    }

    private static bool FillBatch(RaftLogStore source, long group, long from, List<LogOp> batch)
    {
        long bytes = 0;
        batch.Clear();
        source.Scan(group, from, long.MaxValue - 1, (index, record) =>
        {
            batch.Add(LogOp.Put(group, index, record));
            bytes += record.Length;
            return bytes < LogCopyBatchBytes;
        });
        return batch.Count > 0;
    }
}
