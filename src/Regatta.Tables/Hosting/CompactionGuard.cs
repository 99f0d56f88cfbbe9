using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Security.Connections;
using Regatta.Storage.Stores;
using Regatta.Tables.Groups;

namespace Regatta.Tables.Hosting;

/// <summary>
/// Aborts the tables' compactions before they fill the disk, and tries them again later. A compaction that ran out of space would stop the
/// node, and begin again after each start. It cannot be refused in advance, because the size of its output is unknown.
/// </summary>
internal sealed partial class CompactionGuard(GroupContext context, GroupSet groups)
{
    private readonly ILogger _logger = context.Loggers.CreateLogger<CompactionGuard>();
    private readonly RetryGate _resumeRetryGate = new(new Backoff(TimeSpan.FromSeconds(5), TimeSpan.FromMinutes(10), Random.Shared));
    private bool _areCompactionsSuspended;
    private long _freeBytesAtResume;

    /// <summary>Call it after each measurement, from one thread. Blocks while compactions are being aborted.</summary>
    public void SuspendOrResumeCompactions(long free)
    {
        long minFree = context.Disk.MinFreeBytes;
        if (free < minFree - (minFree / 4))
        {
            ForEachStore(static store => store.SuspendCompactions());
            if (_areCompactionsSuspended)
                return;
            _areCompactionsSuspended = true;
            _resumeRetryGate.RecordFailure(context.Time);
            LogSuspended(free >> 20);
        }
        else if (_areCompactionsSuspended && free >= minFree
            && (free >= _freeBytesAtResume + minFree || _resumeRetryGate.CanRetry(context.Time)))
        {
            (_areCompactionsSuspended, _freeBytesAtResume) = (false, free);
            LogResumed(free >> 20);
        }

        if (!_areCompactionsSuspended)
            ForEachStore(store => store.AllowCompactions(free - minFree));
    }

    private void ForEachStore(Action<TableStore> action)
    {
        foreach (GroupSlot slot in groups.Slots)
        {
            try
            {
                if (slot.Storage is { } storage)
                    action(storage.Current);
            }
            catch (TableClosedException)
            {
                // The table was deleted or replaced.
            }
        }
    }

    [LoggerMessage(LogLevel.Warning, "Compactions suspended: only {Free} MiB of disk space are free. Reads may become slower")]
    private partial void LogSuspended(long free);

    [LoggerMessage(LogLevel.Information, "Compactions resumed: {Free} MiB of disk space are free")]
    private partial void LogResumed(long free);
}
