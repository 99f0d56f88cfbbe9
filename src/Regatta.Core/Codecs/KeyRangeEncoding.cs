namespace Regatta.Core.Codecs;

internal static class KeyRangeEncoding
{
    public static void Write(ByteWriter writer, KeyRange range)
    {
        writer.WriteByte((byte)range.Kind);
        writer.WriteBytes(range.Start.Span);
        if (range.Kind == KeyRangeKind.Interval)
            writer.WriteBytes(range.End.Span);
    }

    public static KeyRange Read(ref ByteReader reader)
    {
        byte kind = reader.ReadByte();
        return (KeyRangeKind)kind switch
        {
            KeyRangeKind.Single => KeyRange.Single(reader.ReadBytes()),
            KeyRangeKind.From => KeyRange.From(reader.ReadBytes()),
            KeyRangeKind.Interval => KeyRange.Interval(reader.ReadBytes(), reader.ReadBytes()),
            _ => throw reader.CorruptionError($"unknown kind of range {kind}"),
        };
    }

    public static int Size(KeyRange range) =>
        1 + EncodedSize.Bytes(range.Start) + (range.Kind == KeyRangeKind.Interval ? EncodedSize.Bytes(range.End) : 0);
}
