namespace Regatta.RaftLog.Log;

/// <summary>
/// One queued write to the Raft log's database: puts a record, or deletes a range of a group's records. Operations take effect in order.
/// </summary>
internal readonly struct LogOp
{
    private LogOp(long group, long index, long end, byte[]? record)
    {
        Group = group;
        Index = index;
        DeleteEndIndex = end;
        Record = record;
    }

    public long Group { get; }

    /// <summary>For a put, the index of the record. For a deletion, the first index to delete.</summary>
    public long Index { get; }

    /// <summary>For a deletion, the exclusive end of the index range.</summary>
    public long DeleteEndIndex { get; }

    /// <summary>The record to write, including its checksum. Null if the operation is a deletion.</summary>
    public byte[]? Record { get; }

    public static LogOp Put(long group, long index, byte[] record) => new(group, index, 0, record);

    public static LogOp Put(long group, HardState state) => new(group, LogKey.HardStateIndex, 0, state.Encode(group));

    /// <summary>
    /// Creates an operation that deletes a group's records from index <paramref name="from"/> to <paramref name="to"/>, inclusive.
    /// </summary>
    public static LogOp Delete(long group, long from, long to) => new(group, from, to + 1, null);
}
