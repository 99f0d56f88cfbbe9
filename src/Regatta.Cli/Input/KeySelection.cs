using System.CommandLine;
using Google.Protobuf;
using Regatta.Cli.Running;

namespace Regatta.Cli.Input;

/// <summary>The key or range of keys that a command operates on: [Key, RangeEnd) as in etcd. An empty RangeEnd selects only Key.</summary>
internal readonly record struct KeySelection(ByteString Key, ByteString RangeEnd)
{
    private static readonly ByteString Zero = ByteString.CopyFrom(0);

    public static KeySelection All => new(Zero, Zero);

    public static KeySelection From(ByteString key) => new(key, Zero);

    /// <summary>All keys that begin with <paramref name="prefix"/>.</summary>
    public static KeySelection Prefix(ByteString prefix)
    {
        byte[] end = prefix.ToByteArray();
        int last = end.AsSpan().LastIndexOfAnyExcept((byte)0xff);
        if (last < 0)
            return prefix.IsEmpty ? All : From(prefix);
        end[last]++;
        return new(prefix, ByteString.CopyFrom(end, 0, last + 1));
    }

    /// <summary>From the arguments KEY [RANGE_END] and --prefix.</summary>
    public static KeySelection Of(
        ParseResult parsed, Argument<string> key, Argument<string?> end, Option<bool> prefix, Option<bool> escaped)
    {
        bool isEscaped = parsed.GetValue(escaped);
        ByteString first = BytesArgument.Parse(parsed.GetValue(key)!, "KEY", isEscaped);
        if (first.IsEmpty)
            throw CommandException.Usage("KEY is empty", "to select all keys, use `regatta kv range --all`");
        string? last = parsed.GetValue(end);
        if (last is not null && parsed.GetValue(prefix))
            throw CommandException.Usage("RANGE_END and --prefix exclude each other");
        if (parsed.GetValue(prefix))
            return Prefix(first);
        return new(first, last is null ? ByteString.Empty : RangeEndOf(last, isEscaped));
    }

    /// <exception cref="CommandException">The range end is empty, which the protocol would treat as a single key.</exception>
    public static ByteString RangeEndOf(string text, bool escaped)
    {
        ByteString end = BytesArgument.Parse(text, "RANGE_END", escaped);
        return !end.IsEmpty
            ? end
            : throw CommandException.Usage(
                "RANGE_END is empty", "omit it for a single key; for all keys starting at KEY, use `regatta kv range --from KEY`");
    }
}
