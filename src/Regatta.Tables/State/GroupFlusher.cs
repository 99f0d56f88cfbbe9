using System.Runtime.CompilerServices;
using Regatta.Core;
using Regatta.RaftLog;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;

namespace Regatta.Tables.State;

/// <summary>
/// Decides when to flush a table's memtables to disk, and compacts its Raft log up to the flushed index. Used by one thread at a time,
/// except its properties.
/// </summary>
internal sealed class GroupFlusher(EntryLog log, IGroupState state, GroupOptions options, TimeProvider time)
{
    /// <summary>
    /// Once the unflushed bytes reach <see cref="GroupOptions.FlushBytes"/> / <c>LeastPart</c>, we start checking whether RocksDB has
    /// flushed on its own. It is unlikely to flush sooner, and checking all the time would cost one read per table per second.
    /// </summary>
    private const int LeastPart = 256;

    /// <summary>The time that a peer gets after its last request to verify and install a snapshot, and to catch up.</summary>
    private static readonly TimeSpan CatchUpTime = TimeSpan.FromMinutes(5);

    private volatile StrongBox<long>? _snapshotRequestedAt;

    private volatile StrongBox<AppliedState> _flushed = new(state.Flushed);

    /// <summary>The timestamp at which RunAsync first saw unflushed entries, or 0 if it has seen none since the last flush.</summary>
    private long _unflushedSince;

    /// <summary>The last Raft index whose changes are known to be flushed to the table's files.</summary>
    public long Flushed => _flushed.Value.Index;

    /// <summary>Whether the table has entered an epoch that its files might not show yet.</summary>
    public bool HasUnflushedEpoch => state.Store.Applied.Epoch != _flushed.Value.Epoch;

    /// <summary>The approximate size of the log entries after the flushed index. The table's memtables use about as much memory.</summary>
    public long UnflushedBytes => log.BytesAfter(Flushed);

    /// <summary>The approximate age of the oldest unflushed entry, counted from when <see cref="RunAsync"/> first saw it.</summary>
    public TimeSpan UnflushedFor =>
        Volatile.Read(ref _unflushedSince) is var since && since != 0 ? time.GetElapsedTime(since) : TimeSpan.Zero;

    /// <summary>
    /// How many bytes of log to retain for a peer that fetches a snapshot. It needs all entries that are written during the transfer, whose
    /// duration grows with the table.
    /// </summary>
    public long RetainedForSnapshot =>
        options.RetainedLogBytes > 0 && _snapshotRequestedAt is { } at && time.GetElapsedTime(at.Value) < CatchUpTime ? state.Bytes / 4 : 0;

    /// <summary>Records that a peer is fetching a snapshot. Thread-safe.</summary>
    public void RecordSnapshotRequest() => _snapshotRequestedAt = new(time.GetTimestamp());

    /// <summary>Flushes the table if a flush is due, then compacts its Raft log.</summary>
    /// <param name="now">Whether to flush even if no flush is due.</param>
    /// <param name="compact">Compacts the Raft log. See <see cref="EntryLog.CompactAsync"/>.</param>
    public async Task RunAsync(bool now, Func<long, long, Task> compact)
    {
        long applied = state.Store.Applied.Index;
        if (applied == Flushed)
            Volatile.Write(ref _unflushedSince, 0);
        else
            Flush(applied, now);
        // Compact the log even if this call flushed nothing. A clean shutdown flushes without compacting, so work can be left over after a
        // restart.
        await compact(Flushed, options.RetainedLogBytes).ConfigureAwait(false);
    }

    private void Flush(long applied, bool now)
    {
        // Refresh the flushed index, because RocksDB also flushes on its own when its write buffers are full.
        if (now || UnflushedBytes >= options.FlushBytes / LeastPart)
            Refresh();
        if (!now && !IsDue(applied))
            return;
        state.Flush();
        RaftMetrics.Flushes.Add(1);
        Refresh();
        Volatile.Write(ref _unflushedSince, 0);
    }

    private void Refresh() => _flushed = new(state.Flushed);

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
