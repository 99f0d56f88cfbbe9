using Microsoft.Extensions.Logging;
using Regatta.RaftLog.Log;

namespace Regatta.Tables.Hosting;

/// <summary>Syncs position files soon after they change, off the write path. A failed sync stops the node.</summary>
internal sealed class PositionSync : IAsyncDisposable
{
    /// <summary>A power loss may take back a second of commit indexes, which includes the sync itself.</summary>
    private static readonly TimeSpan Delay = TimeSpan.FromMilliseconds(500);

    private readonly PositionFile[] _files;
    private readonly FailStop _failStop;
    private readonly BackgroundJob _job;

    public PositionSync(GroupContext context, PositionFile[] files)
    {
        (_files, _failStop) = (files, context.FailStop);
        _job = new BackgroundJob(Delay, SyncAsync, context.Time, context.Loggers.CreateLogger<PositionSync>());
        foreach (PositionFile file in files)
            file.Changed = _job.Schedule;
        _job.Schedule();
    }

    /// <summary>Syncs the last changes. The files must still be open.</summary>
    public async ValueTask DisposeAsync()
    {
        await _job.DisposeAsync().ConfigureAwait(false);
        await SyncAsync(CancellationToken.None).ConfigureAwait(false);
    }

    private Task<bool> SyncAsync(CancellationToken cancellationToken)
    {
        try
        {
            if (_failStop.Cause is null)
                Array.ForEach(_files, static file => file.Sync());
        }
        catch (IOException e)
        {
            _failStop.Trigger(e.Message);
        }

        return Task.FromResult(false);
    }
}
