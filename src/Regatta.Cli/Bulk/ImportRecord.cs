namespace Regatta.Cli.Bulk;

/// <summary>A record in a sort buffer or a <see cref="TempRecordFile"/>. It is encoded as four varints, the key and the value.</summary>
/// <param name="ExistingModRevision">
/// For <c>import --prune</c>: the key's revision in the table, or 0 if the table does not have it.
/// </param>
internal readonly record struct ImportRecord(
    ReadOnlyMemory<byte> Key, ReadOnlyMemory<byte> Value, long InputLine, long ExistingModRevision = 0)
{
    public const int MaxHeaderBytes = 30;

    public int MaxEncodedBytes => MaxHeaderBytes + Key.Length + Value.Length;

    /// <summary>Returns an upper bound for the encoded size of a record. Reads only its header.</summary>
    public static int MaxEncodedBytesAt(byte[] source, int offset) =>
        MaxHeaderBytes + (int)ReadVarint(source, ref offset) + (int)ReadVarint(source, ref offset);

    /// <summary>Decodes a record without copying it, and advances the offset.</summary>
    public static ImportRecord Read(byte[] source, ref int offset)
    {
        (int keyLength, int valueLength) = ((int)ReadVarint(source, ref offset), (int)ReadVarint(source, ref offset));
        (long line, long revision) = (ReadVarint(source, ref offset), ReadVarint(source, ref offset));
        ImportRecord record = new(new(source, offset, keyLength), new(source, offset + keyLength, valueLength), line, revision);
        offset += keyLength + valueLength;
        return record;
    }

    /// <summary>Encodes the record, and advances the offset. The target must have room for <see cref="MaxEncodedBytes"/>.</summary>
    public void Write(byte[] target, ref int offset)
    {
        foreach (long field in (ReadOnlySpan<long>)[Key.Length, Value.Length, InputLine, ExistingModRevision])
        {
            ulong rest = (ulong)field;
            for (; rest >= 0x80; rest >>= 7)
                target[offset++] = (byte)(rest & 0x7F | 0x80);
            target[offset++] = (byte)rest;
        }
        Key.Span.CopyTo(target.AsSpan(offset));
        Value.Span.CopyTo(target.AsSpan(offset + Key.Length));
        offset += Key.Length + Value.Length;
    }

    private static long ReadVarint(byte[] source, ref int offset)
    {
        long value = 0;
        for (int shift = 0; ; shift += 7)
        {
            byte next = source[offset++];
            value |= (long)(next & 0x7F) << shift;
            if (next < 0x80)
                return value;
        }
    }
}
