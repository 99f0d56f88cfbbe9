using Microsoft.Extensions.Logging;
using Regatta.Storage.DataDirectory;
using Regatta.Tables.Disks;
using Regatta.Tables.Groups;
using Regatta.Tables.State;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Periodically measures free disk space and reports it to the other nodes. While space is low, it moves Raft leaderships away from this
/// node and frees unused space in the Raft log. Tables free their own space in <see cref="StoredGroupState"/>.
/// </summary>
internal sealed partial class DiskSpaceWatch : IAsyncDisposable
{
    // With less free space, the node holds a reserve file and watches its compactions. One compaction writes at most about 1.6 GB.
    private const long TightBytes = 4L << 30;

    private static readonly TimeSpan MoveInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan ReleaseInterval = TimeSpan.FromSeconds(5);

    private readonly Lock _measuring = new();
    private readonly GroupContext _context;
    private readonly ILogger _logger;
    private readonly BackgroundJob _measure;
    private readonly BackgroundJob _move;
    private readonly BackgroundJob _release;
    private readonly ManualResetEventSlim _stopping = new(initialState: false, spinCount: 0);
    private readonly Action _guard;
    private Task? _guarding;

    /// <summary>The Raft log's write count when we last asked the log to free disk space. We ask again only after further writes.</summary>
    private long _releasedAt;

    /// <param name="interval">The time between two measurements of free space while tables are being written.</param>
    /// <param name="root">The data directory.</param>
    public DiskSpaceWatch(GroupContext context, GroupSet groups, TimeSpan interval, string root)
    {
        _context = context;
        _guard = () => Guard(new CompactionGuard(context, groups), root);
        _logger = context.Loggers.CreateLogger<DiskSpaceWatch>();
        LeadershipMover mover = new(context.Disks, groups, context.Time);
        _measure = new BackgroundJob(interval, _ => Task.FromResult(Measure()), context.Time, _logger);
        _move = new BackgroundJob(MoveInterval, mover.RunAsync, context.Time, _logger);
        _release = new BackgroundJob(ReleaseInterval, _ => Task.FromResult(ReleaseLogSpace(groups)), context.Time, _logger);
        Measure();
    }

    public void OnWrite() => _measure.Schedule();

    /// <summary>
    /// Measures free space and reports it to the other nodes. Call this every second even without writes, because other processes can fill
    /// the disk.
    /// </summary>
    public Task ReportAsync()
    {
        Measure();
        return _context.Disks.TellAsync();
    }

    public async ValueTask DisposeAsync()
    {
        await _measure.DisposeAsync().ConfigureAwait(false);
        _stopping.Set();
        await (_guarding ?? Task.CompletedTask).ConfigureAwait(false);
        _stopping.Dispose();
        await _move.DisposeAsync().ConfigureAwait(false);
        await _release.DisposeAsync().ConfigureAwait(false);
    }

    /// <returns>True while space is low.</returns>
    private bool Measure()
    {
        DiskSpaceMonitor disk = _context.Disk;
        try
        {
            lock (_measuring)
            {
                if (disk.Measure())
                    LogLevelChanged(disk.Level, disk.FreeBytes >> 20, disk.LowWaterBytes >> 20);
                if (disk.LowWaterBytes > 0 && disk.FreeBytes < TightBytes)
                    _guarding ??= Task.Factory.StartNew(
                        _guard, CancellationToken.None, TaskCreationOptions.LongRunning, TaskScheduler.Default);
            }
        }
        catch (IOException e)
        {
            LogNotMeasured(e);
        }

        if (disk.Level == DiskLevel.Normal)
            return false;
        _move.Schedule();
        _release.Schedule();
        return true;
    }

    /// <summary>Measures often enough for a disk that fills at 1 GB/s. It has its own thread, because a busy pool would be late.</summary>
    private void Guard(CompactionGuard compactions, string root)
    {
        DiskSpaceMonitor disk = _context.Disk;
        bool hasFailed = false;
        do
        {
            Measure();
            long free = disk.FreeBytes;
            try
            {
                ReserveFile.Adjust(root, free, disk.LowWaterBytes);
                hasFailed = false;
            }
            catch (Exception e) when (e is IOException or UnauthorizedAccessException)
            {
                if (!hasFailed)
                    LogNotReserved(e);
                hasFailed = true;
            }

            compactions.Check(free);
        }
        while (!_stopping.Wait((int)Math.Clamp(disk.FreeBytes >> 20, 50, 1000)));
    }

    /// <summary>Frees unused space in the Raft log if disk space is low and the log has changed since the last attempt.</summary>
    /// <returns>True while disk space is low.</returns>
    private bool ReleaseLogSpace(GroupSet groups)
    {
        long groupCommits = _context.Log.GroupCommits;
        bool isLow = _context.Disk.Level != DiskLevel.Normal;
        // The log writes its memtable to a file, allocates the next write-ahead log and a compaction's output, and copies its entries.
        if (isLow && groupCommits != _releasedAt && _context.FailStop.Cause is null
            && _context.Disk.HasRoomFor(
                (3 * _context.Log.Options.WriteBufferBytes) + groups.Running.Sum(static group => group.Entries.Bounds.Bytes)))
        {
            _releasedAt = groupCommits;
            _context.Log.ReleaseSpace();
        }

        return isLow;
    }

    private void LogLevelChanged(DiskLevel level, long free, long mark)
    {
        if (level == DiskLevel.Normal)
            LogNormal(free, mark);
        else if (level == DiskLevel.Low)
            LogLow(free, mark);
        else
            LogFull(free, mark / 4);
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
