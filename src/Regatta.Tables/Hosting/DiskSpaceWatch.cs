using Microsoft.Extensions.Logging;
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
    private static readonly TimeSpan MoveInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan ReleaseInterval = TimeSpan.FromSeconds(5);

    private readonly Lock _measuring = new();
    private readonly GroupContext _context;
    private readonly ILogger _logger;
    private readonly BackgroundJob _measure;
    private readonly BackgroundJob _move;
    private readonly BackgroundJob _release;

    /// <summary>The Raft log's write count when we last asked the log to free disk space. We ask again only after further writes.</summary>
    private long _releasedAt;

    /// <param name="interval">The time between two measurements of free space while tables are being written.</param>
    public DiskSpaceWatch(GroupContext context, GroupSet groups, TimeSpan interval)
    {
        _context = context;
        _logger = context.Loggers.CreateLogger<DiskSpaceWatch>();
        LeadershipMover mover = new(context.Disks, groups, context.Time);
        _measure = new BackgroundJob(interval, _ => Task.FromResult(Measure()), context.Time, _logger);
        _move = new BackgroundJob(MoveInterval, mover.RunAsync, context.Time, _logger);
        _release = new BackgroundJob(ReleaseInterval, _ => Task.FromResult(ReleaseLogSpace()), context.Time, _logger);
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

    /// <summary>Frees unused space in the Raft log if disk space is low and the log has changed since the last attempt.</summary>
    /// <returns>True while disk space is low.</returns>
    private bool ReleaseLogSpace()
    {
        long groupCommits = _context.Log.GroupCommits;
        bool isLow = _context.Disk.Level != DiskLevel.Normal;
        if (isLow && groupCommits != _releasedAt && _context.FailStop.Cause is null)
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
        Message = "Disk space is nearly used up: {Free} MiB free, below a quarter of disk.low-water-bytes ({Mark} MiB). Free disk space: "
            + "the node stops when the disk is full")]
    private partial void LogFull(long free, long mark);

    [LoggerMessage(Level = LogLevel.Warning, Message = "Free disk space cannot be measured")]
    private partial void LogNotMeasured(Exception cause);
}
