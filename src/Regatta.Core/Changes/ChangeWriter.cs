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
    public const int PartBytes = 64 << 10;

    /// <summary>
    /// Limits how many bytes of old values one write batch copies to the changelog, to bound its memory use. Further old values are not
    /// copied. Only a very large Raft entry can reach the limit, because a batch stops accepting entries well below it (see
    /// <see cref="Apply.TableStep.IsFull"/>).
    /// </summary>
    public const int MaxSavedBytes = 64 << 20;

    // The hash input is [previous hash][revision][operations], and the stored record is [format][hash][operations]. They share one buffer
    // to avoid copying the operations: after hashing, the record's header overwrites the bytes just before them.
    private const int HashedHead = ChainHash.Bytes + sizeof(long);
    private const int RecordStart = HashedHead - ChangeCodec.HeaderBytes;

    private readonly ByteWriter _record = new(8192);
    private readonly ByteWriter _removed = new(1024);
    private readonly ByteWriter _saved = new(1024);
    private int _changes;
    private int _parts;

    /// <summary>Bytes of overwritten or deleted records copied to the changelog in the current write batch.</summary>
    public long SavedBytes { get; private set; }

    /// <summary>Whether no change has been recorded for the current revision yet.</summary>
    public bool IsEmpty => _changes == 0;

    /// <summary>About how many bytes the keys of range deletes have added to the current write batch.</summary>
    public long RemovedBytes { get; private set; }

    public void BeginStep() => SavedBytes = RemovedBytes = 0;

    /// <summary>Frees the record buffer if it has grown large. Called after each write batch.</summary>
    public void Trim() => _record.Reset();

    public void Begin(ChainHash previous, long revision)
    {
        _record.Reset();
        _changes = 0;
        _parts = 0;
        Span<byte> head = _record.Take(HashedHead);
        previous.WriteTo(head);
        BinaryPrimitives.WriteInt64LittleEndian(head[ChainHash.Bytes..], revision);
    }

    /// <param name="replaced">The mod revision of the overwritten record, or 0 if the key is new.</param>
    /// <param name="leaseTtl">The TTL of the key's lease, in seconds. Ignored if the key has no lease.</param>
    public void Put(ReadOnlyMemory<byte> key, ReadOnlyMemory<byte> value, in RecordHeader header, long replaced, long leaseTtl)
    {
        _record.Byte(header.Lease == 0 ? ChangeCodec.Put : ChangeCodec.LeasedPut);
        if (header.Lease != 0)
        {
            _record.Signed(header.Lease);
            _record.Varint((ulong)leaseTtl);
        }

        _record.Bytes(key.Span);
        _record.Bytes(value.Span);
        _record.Varint((ulong)header.CreateRevision);
        _record.Varint((ulong)header.Version);
        if (header.Version > 1)
            _record.Varint((ulong)replaced);
        _changes++;
    }

    /// <param name="replaced">Mod revision of the deleted record.</param>
    public void Delete(ReadOnlyMemory<byte> key, long replaced)
    {
        _record.Byte(ChangeCodec.Delete);
        _record.Bytes(key.Span);
        _record.Varint((ulong)replaced);
        _changes++;
    }

    /// <summary>Copies an overwritten or deleted record to the changelog, so that its old value stays readable.</summary>
    public void Save(ReadOnlySpan<byte> key, in RecordHeader header, ReadOnlySpan<byte> value, ITableBatch batch, long revision)
    {
        if (SavedBytes > MaxSavedBytes)
            return;
        SavedBytes += key.Length + value.Length;
        if (_saved.Length == 0)
            _saved.Byte(ChangeCodec.SavedFormat);
        _saved.Bytes(key);
        _saved.Bytes(value);
        _saved.Varint((ulong)header.CreateRevision);
        _saved.Varint((ulong)header.ModRevision);
        RecordHeaderEncoding.WriteVersion(_saved, header);
        if (_saved.Length >= PartBytes)
            AppendPart(_saved, batch, revision);
    }

    /// <summary>Records a key that the current range delete removes. The keys are added to the batch in chunks.</summary>
    /// <param name="replaced">Mod revision of the deleted record.</param>
    public void Removed(ReadOnlySpan<byte> key, long replaced, ITableBatch batch, long revision)
    {
        if (_removed.Length == 0)
        {
            _removed.Byte(ChangeCodec.Format);
            _removed.Varint((uint)_changes);
        }

        RemovedBytes += key.Length + PageSize.RecordBytes;
        _removed.Bytes(key);
        _removed.Varint((ulong)replaced);
        if (_removed.Length >= PartBytes)
            AppendPart(_removed, batch, revision);
    }

    /// <summary>Records a range delete. Pass each of its keys to <see cref="Removed"/> first.</summary>
    public void DeleteRange(KeyRange range, long removed, ITableBatch batch, long revision)
    {
        if (_removed.Length > 0)
            AppendPart(_removed, batch, revision);
        _record.Byte(ChangeCodec.DeleteRange);
        KeyRangeEncoding.Write(_record, range);
        _record.Varint((ulong)removed);
        _changes++;
    }

    public void Epoch(EpochCommand command)
    {
        _record.Byte(ChangeCodec.Epoch);
        CommandEncoding.Write(_record, command);
        _changes++;
    }

    /// <summary>Records a history break.</summary>
    /// <param name="previous">The table's last revision before the break.</param>
    public void Break(BreakCommand command, long previous)
    {
        _record.Byte(ChangeCodec.Break);
        _record.Varint((ulong)previous);
        CommandEncoding.Write(_record, command);
        _changes++;
    }

    public void Release(ReleaseCommand command)
    {
        _record.Byte(ChangeCodec.Release);
        ReleaseEncoding.Write(_record, command);
        _changes++;
    }

    /// <summary>
    /// Finishes the command's changelog record and adds it to the write batch. Returns the new hash of the table's history.
    /// </summary>
    /// <param name="origin">The author and time of the write, or null if unknown.</param>
    public ChainHash End(CommandOrigin? origin, ITableBatch batch, long revision)
    {
        if (_saved.Length > 0)
            AppendPart(_saved, batch, revision);
        var chain = new ChainHash(XxHash128.HashToUInt128(_record.Written));
        if (origin is not null)
        {
            int start = _record.Length;
            CommandEncoding.Write(_record, origin);
            int length = _record.Length - start;
            BinaryPrimitives.WriteInt32LittleEndian(_record.Take(sizeof(uint)), length);
        }

        Span<byte> header = _record.Patch(RecordStart, ChangeCodec.HeaderBytes);
        header[0] = origin is null ? ChangeCodec.Format : ChangeCodec.OriginFormat;
        chain.WriteTo(header[1..]);
        batch.AppendChange(revision, 0, _record.Written[RecordStart..]);
        return chain;
    }

    private void AppendPart(ByteWriter part, ITableBatch batch, long revision)
    {
        batch.AppendChange(revision, ++_parts, part.Written);
        part.Reset();
    }
}
