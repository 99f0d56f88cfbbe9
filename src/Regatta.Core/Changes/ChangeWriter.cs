using System.Buffers.Binary;
using System.IO.Hashing;
using Regatta.Core.Codecs;

namespace Regatta.Core.Changes;

/// <summary>
/// Encodes the changelog record of the command being applied, and extends the running hash of the table's history. One instance is reused
/// for successive commands.
/// </summary>
internal sealed class ChangeWriter
{
    /// <summary>
    /// The keys removed by a range delete are stored in chunks of about this size, so that deleting all of a table's keys does not create
    /// one huge record.
    /// </summary>
    public const int RemovedKeysChunkBytes = 64 << 10;

    /// <summary>
    /// Limits how many bytes of old values one write batch adds to the changelog, so that one delete does not push out all other revisions.
    /// Further old values are not kept. Only a very large Raft entry can reach the limit, because a batch ends well below it (see
    /// <see cref="Apply.CommandExecutor.IsBatchFull"/>).
    /// </summary>
    public const int MaxPreviousValueBytesPerBatch = 64 << 20;

    /// <summary>Limits the old values that a batch copies. Both the batch and the write buffer hold them in memory.</summary>
    private static readonly long MaxCopiedBytesPerBatch = GC.GetGCMemoryInfo().TotalAvailableMemoryBytes / 12;

    // The hash input is [previous hash][revision][operations], and the stored record is [format][hash][operations]. They share one buffer
    // to avoid copying the operations: after hashing, the record's header overwrites the bytes just before them.
    private const int HashPrefixBytes = ChainHash.SizeInBytes + sizeof(long);
    private const int RecordOffset = HashPrefixBytes - ChangeCodec.HeaderBytes;

    private readonly ByteWriter _record = new(8192, isPooled: true);
    private readonly ByteWriter _removedKeys = new(1024);
    private readonly ByteWriter _previousValues = new(1024, isPooled: true);
    private readonly PieceWriter _pieces = new();
    private readonly VersionSlots _puts;
    private readonly VersionSlots _copies;
    private int _changeCount;
    private int _partCount;
    private long _copiedBytes;

    public ChangeWriter() => (_puts, _copies) = (new VersionSlots(_record, RecordOffset), new VersionSlots(_previousValues, 0));

    /// <summary>Bytes of overwritten or deleted records copied to the changelog in the current write batch.</summary>
    public long PreviousValueBytes { get; private set; }

    public bool IsEmpty => _changeCount == 0;

    /// <summary>Whether the batch has used so much of its limits that it should take no further entry.</summary>
    public bool IsBatchFull => PreviousValueBytes + RemovedKeyBytes > Math.Min(MaxPreviousValueBytesPerBatch, MaxCopiedBytesPerBatch) / 4;

    /// <summary>About how many bytes the keys of range deletes have added to the current write batch.</summary>
    public long RemovedKeyBytes { get; private set; }

    public void BeginBatch() => PreviousValueBytes = RemovedKeyBytes = _copiedBytes = 0;

    public void TrimBuffer() => _record.Reset();

    public void Begin(ChainHash previous, long revision)
    {
        _record.Reset();
        _puts.Clear();
        _changeCount = 0;
        _partCount = 0;
        Span<byte> hashPrefix = _record.Reserve(HashPrefixBytes);
        previous.WriteTo(hashPrefix);
        BinaryPrimitives.WriteInt64LittleEndian(hashPrefix[ChainHash.SizeInBytes..], revision);
    }

    /// <param name="prevModRevision">The mod revision of the overwritten record, or 0 if the key is new.</param>
    /// <param name="leaseTtl">The TTL of the key's lease, in seconds. Ignored if the key has no lease.</param>
    public void Put(ReadOnlyMemory<byte> key, ReadOnlyMemory<byte> value, in RecordHeader header, long prevModRevision, long leaseTtl)
    {
        int start = _record.Length;
        _record.WriteByte(header.LeaseId == 0 ? ChangeCodec.PutTag : ChangeCodec.LeasedPutTag);
        if (header.LeaseId != 0)
        {
            _record.WriteSigned(header.LeaseId);
            _record.WriteVarint((ulong)leaseTtl);
        }

        _puts.Write(start, key.Span, value.Span, header);
        _record.WriteVarint((ulong)header.CreateRevision);
        _record.WriteVarint((ulong)header.Version);
        if (header.Version > 1)
            _record.WriteVarint((ulong)prevModRevision);
        _changeCount++;
    }

    /// <summary>Says that a change replaces a put of its own revision. That put is not indexed, and its value stays inline.</summary>
    public void ReplaceOwnPut(ReadOnlySpan<byte> key) => _puts.MarkReplaced(key);

    public void Delete(ReadOnlyMemory<byte> key, long prevModRevision)
    {
        _record.WriteByte(ChangeCodec.DeleteTag);
        _record.WriteBytes(key.Span);
        _record.WriteVarint((ulong)prevModRevision);
        _changeCount++;
    }

    /// <summary>Copies an overwritten or deleted record to the changelog, so that its old value stays readable.</summary>
    /// <param name="value">Empty if the value is separate. The changelog then only refers to it.</param>
    /// <returns>False if the batch has reached its limit on old values.</returns>
    public bool TrySavePreviousValue(
        ReadOnlySpan<byte> key, in RecordHeader header, ReadOnlySpan<byte> value, ITableBatch batch, long revision)
    {
        if (PreviousValueBytes > MaxPreviousValueBytesPerBatch || _copiedBytes > MaxCopiedBytesPerBatch)
            return false;
        _copiedBytes += key.Length + value.Length;
        PreviousValueBytes += key.Length + value.Length + header.SeparateValueBytes;
        if (_previousValues.Length == 0)
            _previousValues.WriteByte(ChangeCodec.PreviousValuesFormat);
        _copies.Write(_previousValues.Length, key, value, header);
        _previousValues.WriteVarint((ulong)header.CreateRevision);
        _previousValues.WriteVarint((ulong)header.ModRevision);
        RecordHeaderEncoding.WriteVersionAndLease(_previousValues, header);
        // A reader gets a part together with its separate values, so one of these ends the part.
        if (_previousValues.Length >= PieceWriter.PieceBytes || header.SeparateValueBytes > 0)
            AppendPreviousValues(batch, revision);
        return true;
    }

    /// <summary>Records a key that the current range delete removes. The keys are added to the batch in chunks.</summary>
    public void AddRemovedKey(ReadOnlySpan<byte> key, long prevModRevision, ITableBatch batch, long revision)
    {
        if (_removedKeys.Length == 0)
        {
            _removedKeys.WriteByte(ChangeCodec.Format);
            _removedKeys.WriteVarint((uint)_changeCount);
        }

        RemovedKeyBytes += key.Length + PageSize.RecordOverheadBytes;
        _removedKeys.WriteBytes(key);
        _removedKeys.WriteVarint((ulong)prevModRevision);
        if (_removedKeys.Length >= RemovedKeysChunkBytes)
            AppendPart(_removedKeys, batch, revision);
    }

    /// <summary>Records a range delete. Pass each of its keys to <see cref="AddRemovedKey"/> first.</summary>
    public void DeleteRange(KeyRange range, long deletedCount, ITableBatch batch, long revision)
    {
        if (_removedKeys.Length > 0)
            AppendPart(_removedKeys, batch, revision);
        _record.WriteByte(ChangeCodec.DeleteRangeTag);
        KeyRangeEncoding.Write(_record, range);
        _record.WriteVarint((ulong)deletedCount);
        _changeCount++;
    }

    public void WriteEpoch(EpochCommand command)
    {
        _record.WriteByte(ChangeCodec.EpochTag);
        CommandEncoding.Write(_record, command);
        _changeCount++;
    }

    public void WriteHistoryBreak(BreakCommand command, long previousRevision)
    {
        _record.WriteByte(ChangeCodec.HistoryBreakTag);
        _record.WriteVarint((ulong)previousRevision);
        CommandEncoding.Write(_record, command);
        _changeCount++;
    }

    public void WriteStagedRelease(ReleaseCommand command)
    {
        _record.WriteByte(ChangeCodec.StagedReleaseTag);
        ReleaseEncoding.Write(_record, command);
        _changeCount++;
    }

    /// <param name="origin">The author and time of the write, or null if unknown.</param>
    public ChainHash End(CommandOrigin? origin, ITableBatch batch, long revision)
    {
        if (_previousValues.Length > 0)
            AppendPreviousValues(batch, revision);
        var chain = new ChainHash(XxHash128.HashToUInt128(_record.Written));
        if (origin is not null)
        {
            int start = _record.Length;
            CommandEncoding.Write(_record, origin);
            int length = _record.Length - start;
            BinaryPrimitives.WriteInt32LittleEndian(_record.Reserve(sizeof(uint)), length);
        }

        Span<byte> header = _record.SliceWritten(RecordOffset, ChangeCodec.HeaderBytes);
        header[0] = origin is null ? ChangeCodec.Format : ChangeCodec.OriginFormat;
        chain.WriteTo(header[1..]);
        if (batch.MinSeparateValueBytes is null)
            batch.AppendChange(revision, 0, _record.Written[RecordOffset..]);
        else
            _pieces.AppendChanges(batch, revision, _record.Written[RecordOffset..], _puts.GetVersions());
        return chain;
    }

    private void AppendPreviousValues(ITableBatch batch, long revision)
    {
        if (batch.MinSeparateValueBytes is null)
            batch.AppendChange(revision, ++_partCount, _previousValues.Written);
        else
            _pieces.AppendCopies(batch, revision, ++_partCount, _previousValues.Written, _copies.GetVersions());
        _previousValues.Reset();
        _copies.Clear();
    }

    private void AppendPart(ByteWriter part, ITableBatch batch, long revision)
    {
        batch.AppendChange(revision, ++_partCount, part.Written);
        part.Reset();
    }
}
