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
internal sealed class GroupFlusher(EntryLog log, IGroupStorage storage, GroupOptions options, TimeProvider time)
{
    /// <summary>
    /// Once the unflushed bytes reach <see cref="GroupOptions.FlushThresholdBytes"/> / <c>AutoFlushCheckDivisor</c>, we start checking
    /// whether RocksDB has flushed on its own. It is unlikely to flush sooner, and checking all the time would cost one read per table per
    /// second.
    /// </summary>
    private const int AutoFlushCheckDivisor = 256;

    /// <summary>The time that a peer gets after its last request to verify and install a snapshot, and to catch up.</summary>
    private static readonly TimeSpan PeerCatchUpGracePeriod = TimeSpan.FromMinutes(5);

    private volatile StrongBox<long>? _snapshotRequestedAt;

    private volatile StrongBox<AppliedState> _flushed = new(storage.Flushed);

    /// <summary>The timestamp at which RunAsync first saw unflushed entries, or 0 if it has seen none since the last flush.</summary>
    private long _unflushedSince;

    public long FlushedIndex => _flushed.Value.Index;

    public bool HasUnflushedEpoch => storage.Store.Applied.Epoch != _flushed.Value.Epoch;

    /// <summary>The approximate size of the log entries after the flushed index. The table's memtables use about as much memory.</summary>
    public long UnflushedBytes => log.BytesAfter(FlushedIndex);

    /// <summary>The approximate age of the oldest unflushed entry, counted from when <see cref="RunAsync"/> first saw it.</summary>
    public TimeSpan UnflushedAge
    {
        get
        {
            long since = Volatile.Read(ref _unflushedSince);
            return since == 0 ? TimeSpan.Zero : time.GetElapsedTime(since);
        }
    }

    /// <summary>
    /// How many bytes of log to retain for a peer that fetches a snapshot. It needs all entries that are written during the transfer, whose
    /// duration grows with the table.
    /// </summary>
    public long CatchUpRetentionBytes
    {
        get
        {
            if (options.RetainedLogBytes > 0 && _snapshotRequestedAt is { } at && time.GetElapsedTime(at.Value) < PeerCatchUpGracePeriod)
                return storage.EstimatedBytes / 4;
            return 0;
        }
    }

    /// <summary>Records that a peer is fetching a snapshot. Thread-safe.</summary>
    public void RecordPeerSnapshotFetch() => _snapshotRequestedAt = new(time.GetTimestamp());

    /// <param name="compact">See <see cref="EntryLog.CompactAsync"/>.</param>
    public async Task RunAsync(bool force, Func<long, long, Task> compact)
    {
        long appliedIndex = storage.Store.Applied.Index;
        if (appliedIndex == FlushedIndex)
            Volatile.Write(ref _unflushedSince, 0);
        else
            FlushIfDue(appliedIndex, force);
        // Compact the log even if this call flushed nothing. A clean shutdown flushes without compacting, so work can be left over after a
        // restart.
        await compact(FlushedIndex, options.RetainedLogBytes).ConfigureAwait(false);
    }

    private void FlushIfDue(long appliedIndex, bool force)
    {
        // Refresh the flushed index, because RocksDB also flushes on its own when its write buffers are full.
        if (force || UnflushedBytes >= options.FlushThresholdBytes / AutoFlushCheckDivisor)
            RefreshFlushed();
        if (!force && !IsDue(appliedIndex))
            return;
        storage.Flush();
        RaftMetrics.TableFlushes.Add(1);
        RefreshFlushed();
        Volatile.Write(ref _unflushedSince, 0);
    }

    private void RefreshFlushed() => _flushed = new(storage.Flushed);

    private bool IsDue(long appliedIndex)
    {
        if (appliedIndex <= FlushedIndex)
            return false;
        long now = time.GetTimestamp();
        if (_unflushedSince == 0)
            Volatile.Write(ref _unflushedSince, now);
        return log.BytesAfter(FlushedIndex) >= options.FlushThresholdBytes || storage.HasManyDeletions
            || time.GetElapsedTime(_unflushedSince, now) >= options.MaxUnflushedAge;
    }
}
