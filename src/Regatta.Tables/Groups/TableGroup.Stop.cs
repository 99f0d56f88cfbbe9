using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.Storage;

namespace Regatta.Tables.Groups;

internal sealed partial class TableGroup
{
    /// <summary>Long enough to finish a checkpoint or a key count on a slow disk.</summary>
    private static readonly TimeSpan ReaderDrainTimeout = TimeSpan.FromSeconds(30);

    public ValueTask DisposeAsync() => CloseAsync(flushes: true);

    /// <summary>
    /// Stops the group, and closes the table's storage. Waits at most 30 seconds for running reads, so that a hanging read cannot block the
    /// shutdown.
    /// </summary>
    /// <param name="flushes">Whether to flush the table. Otherwise the next start applies its latest writes from the Raft log.</param>
    public async ValueTask CloseAsync(bool flushes)
    {
        if (await StopIfRunningAsync().ConfigureAwait(false) && _context.FailStop.Cause is null && flushes)
            FlushAtStop();
        _groupStorage.Dispose();
        await WaitForReadersAsync().ConfigureAwait(false);
    }

    /// <summary>
    /// Stops the group without flushing, because the table is about to be deleted. There is no need to wait for running reads, because open
    /// files stay readable after they are deleted.
    /// </summary>
    public async ValueTask StopWithoutFlushAsync()
    {
        await StopIfRunningAsync().ConfigureAwait(false);
        _groupStorage.Dispose();
    }

    /// <summary>
    /// Rejects writes that are still queued, and waits for those already proposed. The table's storage stays open, so a new instance of the
    /// group can reuse it.
    /// </summary>
    /// <returns>False if the group was already stopped.</returns>
    public async ValueTask<bool> StopIfRunningAsync()
    {
        using SemaphoreScope held = await _maintenanceLock.EnterAsync(CancellationToken.None).ConfigureAwait(false);
        if (_disposed)
            return false;
        _disposed = true;
        _batcher.Close(GroupFailure.Stopped, "The table's group is stopping; nothing was written.");
        if (_context.FailStop.Cause is null && _fault is null && !_applier.IsSuspended && !IsApplyWaitingForSnapshot)
            await DrainProposalsAsync().ConfigureAwait(false);
        await _stopping.CancelAsync().ConfigureAwait(false);
        await _consensus.DisposeAsync().ConfigureAwait(false);
        _applier.Stop();
        _log.AbandonProposals("the table's group has stopped");
        FailWaiters("The table's group has stopped.");
        await _batcher.DrainAsync().ConfigureAwait(false);
        await WaitForLogSyncAsync().ConfigureAwait(false);
        _stopping.Dispose();
        return true;
    }

    /// <summary>A follower can still have pending log writes when it stops.</summary>
    /// <remarks>
    /// Without this wait, the writes could reach the disk after the group has restarted and appended newer entries. The next start would
    /// then mistake the stale entries for valid ones.
    /// </remarks>
    private async Task WaitForLogSyncAsync()
    {
        try
        {
            await _context.Log.WaitForSyncAsync().WaitAsync(_context.FailStop.FailureToken).ConfigureAwait(false);
        }
        catch (Exception) when (_context.FailStop.Cause is not null)
        {
            // The node is stopping after a failure and will not reopen its log, so there is no need to wait.
        }
    }

    /// <summary>Waits, with a time limit, until all reads have ended, so that the table's files can be moved or reopened.</summary>
    private async Task WaitForReadersAsync()
    {
        try
        {
            await _groupStorage.Closed.WaitAsync(ReaderDrainTimeout, _context.Time, _context.FailStop.FailureToken).ConfigureAwait(false);
        }
        catch (Exception e) when (e is TimeoutException or OperationCanceledException)
        {
            LogStillRead(_spec.Name, GroupId);
        }
    }

    private void FlushAtStop()
    {
        try
        {
            if (_groupStorage.Store.Applied.Index > _flusher.FlushedIndex && _groupStorage.HasSpaceToFlush)
                _groupStorage.Flush();
        }
        catch (StorageException e)
        {
            // No data is lost, because the writes are still in the Raft log. Report a fatal error anyway, because the disk must be checked.
            _context.FailStop.Trigger($"Flushing table '{_spec.Name}' (group {GroupId}) failed: {e.Message}");
        }
    }

    /// <summary>Gives up after a timeout, because the disk may hang.</summary>
    private async Task DrainProposalsAsync()
    {
        try
        {
            await WaitForPendingWritesAsync().WaitAsync(_context.Options.ReadBarrierTimeout, _context.Time, _context.FailStop.FailureToken)
                .ConfigureAwait(false);
        }
        catch (Exception e) when (e is TimeoutException or OperationCanceledException or TableClosedException)
        {
            LogNotDrained(_spec.Name, GroupId);
        }
    }

    /// <summary>Waits until pending entries are applied, not just committed, because only then do their proposers get results.</summary>
    private async Task WaitForPendingWritesAsync()
    {
        await _batcher.DrainAsync().ConfigureAwait(false);
        await _progress.WaitForIndexAsync(_log.CommitIndex, CancellationToken.None).ConfigureAwait(false);
    }

    [LoggerMessage(Level = LogLevel.Warning,
        Message = "Table {Table} (group {Group}) stopped with writes in flight. Their callers get an unknown outcome")]
    private partial void LogNotDrained(string table, long group);

    [LoggerMessage(Level = LogLevel.Warning,
        Message = "Table {Table} (group {Group}) stopped while a read is in progress. Its files stay open until the read ends")]
    private partial void LogStillRead(string table, long group);
}
