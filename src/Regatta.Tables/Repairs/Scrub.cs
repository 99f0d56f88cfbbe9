using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Platform;
using Regatta.Storage;
using Regatta.Storage.DataDirectory;
using Regatta.Storage.Stores;
using Regatta.Tables.Groups;

namespace Regatta.Tables.Repairs;

/// <summary>Reads all files of a node once a week, so that damage is found while other nodes still have good copies.</summary>
internal sealed partial class Scrub(NodeDirectory directory, GroupContext context, GroupSet groups)
{
    private const double MaxBytesPerSecond = 16 << 20;

    // The scrub pauses this many times as long as it has worked, so it takes at most a twentieth of a processor or a slow disk.
    private const int PauseToWorkRatio = 19;

    private static readonly TimeSpan Interval = TimeSpan.FromDays(7);
    private static readonly TimeSpan MaxPause = TimeSpan.FromMinutes(5);

    private readonly ILogger _logger = context.Loggers.CreateLogger<Scrub>();
    private ScrubPosition? _position;

    /// <inheritdoc cref="IGroupRepairs.ScrubAsync"/>
    public async Task<TimeSpan> RunAsync(CancellationToken cancellationToken)
    {
        // A new node has only just written its files.
        if (_position is null && directory.IsNew)
            Save(ScrubPosition.Finished(context.Time.GetUtcNow()));
        _position ??= ScrubPosition.Read(directory.ScrubPositionPath);
        TimeSpan age = context.Time.GetUtcNow() - _position.FinishedAt;
        // A time in the future comes from a wrong clock, and must not put off the scrub.
        if (_position.Group == 0 && age >= TimeSpan.Zero && age < Interval)
            return Interval - age;
        long[] ids = [.. groups.Running.Select(static group => group.GroupId).Where(id => id >= _position.Group).Order()];
        foreach (long groupId in ids)
            await ScrubAsync(groupId, groupId == _position.Group ? _position.File : 0, cancellationToken).ConfigureAwait(false);
        await Task.Run(() => ScrubLogAsync(cancellationToken), cancellationToken).ConfigureAwait(false);
        if (directory.RepairSmallFiles(context.Time.GetUtcNow()) is { } repairedFiles)
            LogRepaired(directory.Root, repairedFiles);
        Save(ScrubPosition.Finished(context.Time.GetUtcNow()));
        LogFinished(ids.Length);
        return Interval;
    }

    private async Task ScrubAsync(long groupId, long afterFile, CancellationToken cancellationToken)
    {
        try
        {
            TableStore store = groups.GetRunningSlot(groupId).Storage!.Current;
            foreach (long file in (await Task.Run(store.VerifyMetadataAndListSsts, cancellationToken).ConfigureAwait(false))
                .Where(n => n > afterFile))
            {
                TimeSpan pause = await Task.Run(() => VerifyFile(store, groupId, file), cancellationToken).ConfigureAwait(false);
                await Task.Delay(pause, context.Time, cancellationToken).ConfigureAwait(false);
            }
        }
        catch (Exception e) when (e is StorageCorruptionException or TableClosedException)
        {
            // The store has reported its damage. A closed one was deleted, or replaced by a verified snapshot.
        }
    }

    // The log needs no position, because every start checks all of it.
    private async Task ScrubLogAsync(CancellationToken cancellationToken)
    {
        try
        {
            Array.ForEach(
                [.. Directory.GetFiles(directory.LogPath, "*.sst"), .. Directory.GetFiles(directory.LogPath, "*.blob")],
                FileSystem.DropFromPageCache);
            long startedAt = context.Time.GetTimestamp();
            foreach (long bytes in context.Log.VerifyChecksumsInSteps())
            {
                await Task.Delay(ComputePause(bytes, startedAt), context.Time, cancellationToken).ConfigureAwait(false);
                startedAt = context.Time.GetTimestamp();
            }
        }
        catch (InvalidDataException)
        {
            // The log has reported its damage.
        }
    }

    /// <returns>The pause before the next file.</returns>
    private TimeSpan VerifyFile(TableStore store, long groupId, long file)
    {
        long startedAt = context.Time.GetTimestamp();
        long bytes = store.VerifyFile(file, Path.Combine(directory.ScratchPath, "scrub"));
        Save(_position! with { Group = groupId, File = file });
        return ComputePause(bytes, startedAt);
    }

    private TimeSpan ComputePause(long bytes, long startedAt)
    {
        double seconds = Math.Max(bytes / MaxBytesPerSecond, PauseToWorkRatio * context.Time.GetElapsedTime(startedAt).TotalSeconds);
        return TimeSpan.FromSeconds(Math.Min(seconds, MaxPause.TotalSeconds));
    }

    private void Save(ScrubPosition position)
    {
        position.Write(directory.ScrubPositionPath);
        _position = position;
    }

    [LoggerMessage(LogLevel.Warning, "Damaged files repaired in {Directory}: {Files}")]
    private partial void LogRepaired(string directory, string files);

    [LoggerMessage(LogLevel.Information, "Scrub finished: {Groups} groups checked")]
    private partial void LogFinished(int groups);
}
