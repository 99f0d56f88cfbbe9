using Microsoft.Extensions.Logging;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Disks;
using Regatta.Tables.Groups;
using Regatta.Tables.State;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Periodically measures free disk space and reports it to the other nodes. While space is low, it moves Raft leaderships away from this
/// node and frees unused space in the Raft log. Tables free their own space in <see cref="RocksGroupStorage"/>.
/// </summary>
internal sealed partial class DiskSpaceWatch : IAsyncDisposable
{
    // With less free space, the node holds a reserve file and watches its compactions. One compaction writes at most about 1.6 GB.
    private const long CompactionGuardFreeBytes = 4L << 30;

    private static readonly TimeSpan LeaderMoveInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan LogSpaceReleaseInterval = TimeSpan.FromSeconds(5);

    private readonly Lock _measureLock = new();
    private readonly GroupContext _context;
    private readonly ILogger _logger;
    private readonly BackgroundJob _measureJob;
    private readonly BackgroundJob _leaderMoveJob;
    private readonly BackgroundJob _logSpaceReleaseJob;
    private readonly ManualResetEventSlim _stopping = new(initialState: false, spinCount: 0);
    private readonly Action _runCompactionGuard;
    private Task? _compactionGuardTask;

    /// <summary>The log is asked to release space again only after further writes.</summary>
    private long _logSyncCountAtLastReclaim;

    /// <param name="interval">The time between two measurements of free space while tables are being written.</param>
    /// <param name="root">The data directory.</param>
    public DiskSpaceWatch(GroupContext context, GroupSet groups, TimeSpan interval, string root)
    {
        _context = context;
        _runCompactionGuard = () => RunCompactionGuardLoop(new CompactionGuard(context, groups), root);
        _logger = context.Loggers.CreateLogger<DiskSpaceWatch>();
        LowDiskLeadershipMover mover = new(context.Disks, groups, context.Time);
        _measureJob = new BackgroundJob(interval, _ => Task.FromResult(MeasureIsLow()), context.Time, _logger);
        _leaderMoveJob = new BackgroundJob(LeaderMoveInterval, mover.StepDownIfLowOnDiskAsync, context.Time, _logger);
        _logSpaceReleaseJob =
            new BackgroundJob(LogSpaceReleaseInterval, _ => Task.FromResult(FreeLogSpaceWhileLow(groups)), context.Time, _logger);
        MeasureIsLow();
    }

    public void OnWrite() => _measureJob.Schedule();

    /// <summary>Call this every second even without writes, because other processes can fill the disk.</summary>
    public Task ReportToPeersAsync()
    {
        MeasureIsLow();
        return _context.Disks.ExchangeReportsAsync();
    }

    public async ValueTask DisposeAsync()
    {
        await _measureJob.DisposeAsync().ConfigureAwait(false);
        _stopping.Set();
        await (_compactionGuardTask ?? Task.CompletedTask).ConfigureAwait(false);
        _stopping.Dispose();
        await _leaderMoveJob.DisposeAsync().ConfigureAwait(false);
        await _logSpaceReleaseJob.DisposeAsync().ConfigureAwait(false);
    }

    /// <returns>True while space is low.</returns>
    private bool MeasureIsLow()
    {
        DiskSpaceMonitor disk = _context.Disk;
        try
        {
            lock (_measureLock)
            {
                if (disk.RefreshLevel())
                    LogDiskLevelChange(disk.Level, disk.FreeBytes >> 20, disk.LowWaterBytes >> 20);
                if (disk.LowWaterBytes > 0 && disk.FreeBytes < CompactionGuardFreeBytes)
                    _compactionGuardTask ??= Task.Factory.StartNew(
                        _runCompactionGuard, CancellationToken.None, TaskCreationOptions.LongRunning, TaskScheduler.Default);
            }
        }
        catch (IOException e)
        {
            LogNotMeasured(e);
        }

        if (disk.Level == DiskLevel.Normal)
            return false;
        _leaderMoveJob.Schedule();
        _logSpaceReleaseJob.Schedule();
        return true;
    }

    /// <summary>Measures often enough for a disk that fills at 1 GB/s. It has its own thread, because a busy pool would be late.</summary>
    private void RunCompactionGuardLoop(CompactionGuard compactions, string root)
    {
        DiskSpaceMonitor disk = _context.Disk;
        bool hasFailed = false;
        do
        {
            MeasureIsLow();
            long free = disk.FreeBytes;
            try
            {
                DiskReserveFile.Adjust(root, free, disk.LowWaterBytes);
                hasFailed = false;
            }
            catch (Exception e) when (e is IOException or UnauthorizedAccessException)
            {
                if (!hasFailed)
                    LogNotReserved(e);
                hasFailed = true;
            }

            compactions.SuspendOrResumeCompactions(free);
        }
        while (!_stopping.Wait((int)Math.Clamp(disk.FreeBytes >> 20, 50, 1000)));
    }

    /// <returns>True while disk space is low.</returns>
    private bool FreeLogSpaceWhileLow(GroupSet groups)
    {
        long groupCommits = _context.Log.GroupCommitCount;
        bool isLow = _context.Disk.Level != DiskLevel.Normal;
        // The log writes its memtable to a file, allocates the next write-ahead log and a compaction's output, and copies its entries.
        if (isLow && groupCommits != _logSyncCountAtLastReclaim && _context.FailStop.Cause is null
            && _context.Disk.HasSpaceFor(
                (3 * _context.Log.Options.WriteBufferBytes) + groups.Running.Sum(static group => group.Log.Bounds.Bytes)))
        {
            _logSyncCountAtLastReclaim = groupCommits;
            _context.Log.ReleaseSpace();
        }

        return isLow;
    }

    private void LogDiskLevelChange(DiskLevel level, long freeMib, long lowWaterMib)
    {
        if (level == DiskLevel.Normal)
            LogNormal(freeMib, lowWaterMib);
        else if (level == DiskLevel.Low)
            LogLow(freeMib, lowWaterMib);
        else
            LogFull(freeMib, lowWaterMib / 4);
    }

    [LoggerMessage(
        Level = LogLevel.Information, Message = "Disk space is sufficient again: {Free} MiB free, above disk.low-water-bytes ({Mark} MiB)")]
    private partial void LogNormal(long free, long mark);

    [LoggerMessage(Level = LogLevel.Warning,
        Message = "Disk space is low: {Free} MiB free, below disk.low-water-bytes ({Mark} MiB). Deletes are accepted, "
            + "other writes only if a majority of the site's nodes has more space")]
    private partial void LogLow(long free, long mark);

    [LoggerMessage(Level = LogLevel.Error,
        Message = "Disk space is nearly used up: {Free} MiB free, below a quarter of disk.low-water-bytes ({Mark} MiB). "
            + "Tables stop changing on this node. Delete a table or add disk space")]
    private partial void LogFull(long free, long mark);

    [LoggerMessage(Level = LogLevel.Warning, Message = "Free disk space cannot be measured")]
    private partial void LogNotMeasured(Exception cause);

    [LoggerMessage(Level = LogLevel.Warning, Message = "Reserve file cannot be resized. The node tries again")]
    private partial void LogNotReserved(Exception cause);
}
