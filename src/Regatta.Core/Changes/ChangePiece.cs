using System.Collections.Immutable;
using Regatta.Core.Codecs;

namespace Regatta.Core.Changes;

/// <summary>
/// Decodes one piece of a changelog record. A record is stored in pieces if it is long or has a large value, so that one version of a key
/// can be read without the rest. Joining the pieces gives the record of <see cref="ChangeCodec"/>.
/// </summary>
/// <remarks>
/// <code>
/// [length of the record] [length of the record without its separate values] [number of versions]
/// for each version: [its offset in the bytes, times 2, plus 1 if its value is separate]
/// the next bytes of the record
/// </code>
/// All numbers are varints. A version is a put that no later change of its revision replaces, or a copy of a replaced value. A piece never
/// ends within one. A separate value is empty in the bytes. The members throw <see cref="InvalidDataException"/> if the piece is damaged.
/// </remarks>
public readonly struct ChangePiece
{
    private readonly ReadOnlyMemory<byte> _bytes;
    private readonly int[] _slots;
    private readonly long _revision;
    private readonly int _part;

    public ChangePiece(ReadOnlyMemory<byte> piece, long revision, int part)
    {
        ByteReader reader = new(piece, "Changelog piece");
        (_revision, _part) = (revision, part);
        RecordBytes = reader.ReadNonNegative();
        RecordBytesWithoutValues = reader.ReadNonNegative();
        _slots = new int[reader.ReadCount(minItemBytes: 1)];
        for (int i = 0; i < _slots.Length; i++)
            _slots[i] = (int)reader.ReadNonNegative();
        _bytes = piece[reader.Position..];
    }

    public long RecordBytes { get; }

    public long RecordBytesWithoutValues { get; }

    /// <summary>This piece's share of the record.</summary>
    public ReadOnlySpan<byte> Bytes => _bytes.Span;

    /// <summary>Call this on the first piece of part 0. See <see cref="ChangeCodec.ReadPreviousRevision"/>.</summary>
    public long? ReadPreviousRevision() => ChangeCodec.ReadPreviousRevisionOfChanges(Bytes[ChangeCodec.HeaderBytes..]);

    /// <summary>Adds the versions whose values are in this piece.</summary>
    public void ReadInlineVersions(ImmutableArray<KeyRecord>.Builder versions)
    {
        foreach (int slot in _slots)
        {
            if (!IsSeparate(slot))
                versions.Add(ReadVersion(slot));
        }
    }

    /// <summary>Appends this piece's share of the record, with its separate values.</summary>
    /// <param name="appendValue">Passes a version's value to <see cref="JoinedRecord.AppendValue"/>. False if it no longer exists.</param>
    /// <returns>False if a value no longer exists.</returns>
    public bool TryAppendWithValues(JoinedRecord record, Func<KeyRecord, bool> appendValue)
    {
        int position = 0;
        foreach (int slot in _slots.Where(IsSeparate))
        {
            KeyRecord version = ReadVersion(slot);
            _ = Bytes.Overlaps(version.Key.Span, out int keyOffset);
            int valueOffset = keyOffset + version.Key.Length;
            record.Append(Bytes[position..valueOffset]);
            if (!appendValue(version))
                return false;
            position = valueOffset + PieceWriter.EmptyValueBytes;
        }

        record.Append(Bytes[position..]);
        return true;
    }

    internal static int EncodeSlot(int offset, bool isSeparate) => (offset * 2) + (isSeparate ? 1 : 0);

    private static bool IsSeparate(int slot) => slot % 2 == 1;

    private KeyRecord ReadVersion(int slot) => ChangeCodec.ReadVersion(_bytes[(slot / 2)..], _revision, _part);
}
