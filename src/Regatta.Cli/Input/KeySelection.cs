using Google.Protobuf;
using Regatta.Core;

namespace Regatta.Cli.Input;

internal readonly record struct KeySelection(ByteString Key, ByteString RangeEnd)
{
    private static readonly ByteString ZeroKey = ByteString.CopyFrom(0);

    public static KeySelection All => new(ZeroKey, ZeroKey);

    public static KeySelection From(ByteString key) => new(key, ZeroKey);

    public static KeySelection Prefix(ByteString prefix)
    {
        KeyRange range = KeyRange.WithPrefix(prefix.Memory);
        return new(ByteString.CopyFrom(range.Start.Span), range.Kind == KeyRangeKind.From ? ZeroKey : ByteString.CopyFrom(range.End.Span));
    }
}
