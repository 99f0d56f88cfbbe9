using Google.Protobuf;

namespace Regatta.Cli.Input;

internal readonly record struct KeySelection(ByteString Key, ByteString RangeEnd)
{
    private static readonly ByteString ZeroKey = ByteString.CopyFrom(0);

    public static KeySelection All => new(ZeroKey, ZeroKey);

    public static KeySelection From(ByteString key) => new(key, ZeroKey);

    public static KeySelection Prefix(ByteString prefix)
    {
        byte[] end = prefix.ToByteArray();
        int last = end.AsSpan().LastIndexOfAnyExcept((byte)0xff);
        if (last < 0)
            return prefix.IsEmpty ? All : From(prefix);
        end[last]++;
        return new(prefix, ByteString.CopyFrom(end, 0, last + 1));
    }
}
