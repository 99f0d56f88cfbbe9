using Regatta.Core.Codecs;

namespace Regatta.Core.Changes;

/// <summary>Where a version of a key lies in a changelog record.</summary>
/// <param name="Start">The offset of the put, or of the copy of a replaced value.</param>
/// <param name="Key">The offsets of the key. The value's length follows it.</param>
/// <param name="ValueEnd">The offset after the value.</param>
/// <param name="SeparateBytes">See <see cref="RecordHeader.SeparateValueBytes"/>.</param>
internal readonly record struct VersionSlot(int Start, Range Key, int ValueEnd, long ModRevision, int SeparateBytes);

/// <summary>Cuts changelog records into pieces, and indexes those of each revision. See <see cref="ChangePiece"/>.</summary>
internal sealed class PieceWriter
{
    /// <summary>A piece ends before the first version that would start at this offset or later.</summary>
    public const int PieceBytes = 8 << 10;

    /// <summary>An empty value is encoded as its length.</summary>
    public const int EmptyValueBytes = 1;

    /// <summary>Other changes than puts, such as the deletes at the end of a lease, are cut at this length.</summary>
    private const int MaxRunBytes = 64 << 10;

    /// <summary>At most three varints follow the value of a put.</summary>
    private const int MaxPutTrailerBytes = 30;

    private const int MaxRetainedEntries = 1024;

    private readonly ByteWriter _piece = new(256, isPooled: true);
    private readonly List<ulong> _indexEntries = [];
    private int _copyPartCount;

    /// <summary>Appends a part with copies of replaced values. All of them must start within <see cref="PieceBytes"/>.</summary>
    public void AppendCopies(ITableBatch batch, long revision, int part, ReadOnlySpan<byte> record, ReadOnlySpan<VersionSlot> slots)
    {
        _copyPartCount++;
        _ = AppendPieces(batch, revision, part, record, slots);
    }

    /// <summary>Appends part 0, which ends the revision.</summary>
    public void AppendChanges(ITableBatch batch, long revision, ReadOnlySpan<byte> record, ReadOnlySpan<VersionSlot> slots)
    {
        int pieceCount = 1;
        if (record.Length <= MaxRunBytes && IsStoredWhole(slots))
            batch.AppendChange(revision, 0, record);
        else
            pieceCount = AppendPieces(batch, revision, 0, record, slots);

        if (pieceCount > 1 || _copyPartCount > 1)
        {
            PieceIndex.Write(_piece, _indexEntries);
            batch.AppendPiece(revision, PieceIndex.Part, 0, _piece.Written, separateBytes: 0);
            _piece.Reset();
        }

        _copyPartCount = 0;
        _indexEntries.Clear();
        if (_indexEntries.Capacity > MaxRetainedEntries)
            _indexEntries.Capacity = MaxRetainedEntries;
    }

    private static bool IsStoredWhole(ReadOnlySpan<VersionSlot> slots)
    {
        foreach (ref readonly VersionSlot slot in slots)
        {
            if (slot.SeparateBytes > 0 || slot.Start >= PieceBytes)
                return false;
        }

        return true;
    }

    /// <summary>How many bytes shorter the record is with an empty value in this slot.</summary>
    private static int CutBytes(in VersionSlot slot) => slot.SeparateBytes == 0 ? 0 : slot.ValueEnd - slot.Key.End.Value - EmptyValueBytes;

    /// <returns>The number of pieces.</returns>
    private int AppendPieces(ITableBatch batch, long revision, int part, ReadOnlySpan<byte> record, ReadOnlySpan<VersionSlot> slots)
    {
        (long bytesWithoutValues, long valueBytes) = (record.Length, 0);
        foreach (ref readonly VersionSlot slot in slots)
        {
            bytesWithoutValues -= CutBytes(slot);
            valueBytes += slot.SeparateBytes + EncodedSize.Varint((ulong)slot.SeparateBytes) - EmptyValueBytes;
        }

        int piece = 0;
        for (int start = 0; start < record.Length; piece++)
        {
            int count = CountSlotsOfPiece(slots, start);
            int runStart = count == 0 ? start : slots[count - 1].ValueEnd + MaxPutTrailerBytes;
            int end = (int)Math.Min(count < slots.Length ? slots[count].Start : record.Length, (long)runStart + MaxRunBytes);
            _piece.WriteVarint((ulong)(bytesWithoutValues + valueBytes));
            _piece.WriteVarint((ulong)bytesWithoutValues);
            WriteSlots(slots[..count], start);
            long separateBytes = WriteBytes(record[..end], slots[..count], start);
            batch.AppendPiece(revision, part, piece, _piece.Written, separateBytes);
            _piece.Reset();
            foreach (ref readonly VersionSlot slot in slots[..count])
                _indexEntries.Add(PieceIndex.CreateEntry(record[slot.Key], slot.ModRevision, part, piece));
            slots = slots[count..];
            start = end;
        }

        return piece;
    }

    private static int CountSlotsOfPiece(ReadOnlySpan<VersionSlot> slots, int start)
    {
        int count = 0;
        for (int origin = start; count < slots.Length && slots[count].Start - origin < PieceBytes; count++)
            origin += CutBytes(slots[count]);
        return count;
    }

    private void WriteSlots(ReadOnlySpan<VersionSlot> slots, int start)
    {
        _piece.WriteVarint((ulong)slots.Length);
        int origin = start;
        foreach (ref readonly VersionSlot slot in slots)
        {
            _piece.WriteVarint((ulong)ChangePiece.EncodeSlot(slot.Start - origin, slot.SeparateBytes > 0));
            origin += CutBytes(slot);
        }
    }

    /// <returns>The length of the separate values that were left out.</returns>
    private long WriteBytes(ReadOnlySpan<byte> record, ReadOnlySpan<VersionSlot> slots, int start)
    {
        long separateBytes = 0;
        foreach (ref readonly VersionSlot slot in slots)
        {
            if (slot.SeparateBytes == 0)
                continue;
            Write(record[start..slot.Key.End]);
            _piece.WriteBytes([]);
            start = slot.ValueEnd;
            separateBytes += slot.SeparateBytes;
        }

        Write(record[start..]);
        return separateBytes;
    }

    private void Write(ReadOnlySpan<byte> bytes) => bytes.CopyTo(_piece.Reserve(bytes.Length));
}
