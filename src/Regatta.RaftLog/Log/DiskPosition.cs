using System.Buffers.Binary;
using System.IO.Hashing;

namespace Regatta.RaftLog.Log;

/// <summary>
/// How far this node's disk has come: a number that grows with each sync of the Raft log, and with each start in which the node has reached
/// a peer. It counts only what is synced, so no crash or power loss takes it back. Thread-safe.
/// </summary>
/// <remarks>The log has the disk's id and the number of starts in one record: <c>[id i64 LE][starts i64 LE]</c>.</remarks>
internal sealed class DiskPosition
{
    // Far more than the syncs that a node on an old disk makes alone, so that it cannot catch up with a later start.
    private const long StepPerStart = 1L << 32;

    private readonly Lock _gate = new();
    private readonly RaftLogStore _log;
    private readonly long _startsAtOpen;
    private Task? _startRecorded;

    private DiskPosition(RaftLogStore log, long id, long starts) => (_log, Id, _startsAtOpen) = (log, id, starts);

    /// <summary>Only positions with the same id can be compared.</summary>
    public long Id { get; }

    /// <summary>The position at which the log was opened.</summary>
    public long AtOpen => (_startsAtOpen * StepPerStart) + _log.GroupCommitCountAtOpen;

    /// <summary>Whether the log has never stored anything, not even a vote.</summary>
    public bool IsEmpty => _log.GroupCommitCountAtOpen == 0 && _log.GroupCommitCount == 0;

    /// <param name="storeId">The data directory's id, from which the first id is derived.</param>
    /// <param name="isCopy">Whether the node goes on from a copy. The disk then gets a new id, because its old positions are void.</param>
    public static async Task<DiskPosition> OpenAsync(RaftLogStore log, Guid storeId, bool isCopy)
    {
        if (isCopy)
        {
            DiskPosition renewed = new(log, ToId(Guid.NewGuid()), starts: 0);
            await renewed.WriteAsync(starts: 0).ConfigureAwait(false);
            return renewed;
        }

        if (log.ReadDiskRecord() is not { } record)
            return new DiskPosition(log, ToId(storeId), starts: 0);
        long id = BinaryPrimitives.ReadInt64LittleEndian(record);
        return new DiskPosition(log, id, starts: BinaryPrimitives.ReadInt64LittleEndian(record.AsSpan(sizeof(long))));
    }

    /// <summary>Returns the position to tell peers. The first call durably counts this start.</summary>
    /// <exception cref="IOException">The log has failed.</exception>
    public async Task<long> GetCurrentAsync(CancellationToken cancellationToken)
    {
        Task recorded;
        lock (_gate)
            recorded = _startRecorded ??= WriteAsync(_startsAtOpen + 1);
        await recorded.WaitAsync(cancellationToken).ConfigureAwait(false);
        return ((_startsAtOpen + 1) * StepPerStart) + _log.GroupCommitCount;
    }

    private static long ToId(Guid guid) => unchecked((long)XxHash3.HashToUInt64(guid.ToByteArray()));

    private Task WriteAsync(long starts)
    {
        byte[] record = new byte[2 * sizeof(long)];
        BinaryPrimitives.WriteInt64LittleEndian(record, Id);
        BinaryPrimitives.WriteInt64LittleEndian(record.AsSpan(sizeof(long)), starts);
        _log.UnsyncedBytesBudget.ForceReserve(record.Length);
        return _log.Enqueue(LogOp.Put(LogKey.SyncCounterGroup, LogKey.DiskRecordIndex, record));
    }
}
