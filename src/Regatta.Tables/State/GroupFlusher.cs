using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;

namespace Regatta.Tables.State;

/// <summary>
/// Decides when to flush a table's memtables to disk, and compacts its Raft log up to the flushed index. Used by one thread at a time,
/// except <see cref="Flushed"/>.
/// </summary>
internal sealed class GroupFlusher(EntryLog log, IGroupState state, GroupOptions options, TimeProvider time)
{
    /// <summary>
    /// RocksDB may have flushed by itself. With less unflushed log than this part of <see cref="GroupOptions.FlushBytes"/> that is
    /// unlikely, and asking would cost a read per table and second.
    /// </summary>
    private const int LeastPart = 256;

    private long _flushed = state.Flushed.Index;

    /// <summary>Timestamp; 0 if everything is flushed or RunAsync has not seen the new entries yet.</summary>
    private long _unflushedSince;

    /// <summary>Index up to which the state is known to be on disk.</summary>
    public long Flushed => Volatile.Read(ref _flushed);

    /// <summary>Approximate bytes of unflushed log entries; the state's write buffers use about as much.</summary>
    public long UnflushedBytes => log.BytesAfter(Flushed);

    /// <summary>Age of the oldest unflushed entry, at the resolution of <see cref="RunAsync"/>.</summary>
    public TimeSpan UnflushedFor =>
        Volatile.Read(ref _unflushedSince) is var since && since != 0 ? time.GetElapsedTime(since) : TimeSpan.Zero;

    /// <param name="now">True: flush now, whatever the limits say.</param>
    /// <param name="compact">Deletes entries of the log, see <see cref="EntryLog.CompactAsync"/>.</param>
    public async Task RunAsync(bool now, Func<long, long, Task> compact)
    {
        long applied = state.Store.Applied.Index;
        if (applied == Flushed)
            Volatile.Write(ref _unflushedSince, 0);
        else
            Flush(applied, now);
        // Also without a flush: a clean stop flushes, and the next start compacts the log.
        await compact(Flushed, options.RetainedLogBytes).ConfigureAwait(false);
    }

    private void Flush(long applied, bool now)
    {
        // RocksDB also flushes when its write buffers are full.
        if (now || UnflushedBytes >= options.FlushBytes / LeastPart)
            Volatile.Write(ref _flushed, state.Flushed.Index);
        if (!now && !IsDue(applied))
            return;
        state.Flush();
        RaftMetrics.Flushes.Add(1);
        Volatile.Write(ref _flushed, state.Flushed.Index);
        Volatile.Write(ref _unflushedSince, 0);
    }

    private bool IsDue(long applied)
    {
        if (applied <= Flushed)
            return false;
        long now = time.GetTimestamp();
        if (_unflushedSince == 0)
            Volatile.Write(ref _unflushedSince, now);
        return log.BytesAfter(Flushed) >= options.FlushBytes || state.HasManyDeletions
            || time.GetElapsedTime(_unflushedSince, now) >= options.FlushInterval;
    }
}
