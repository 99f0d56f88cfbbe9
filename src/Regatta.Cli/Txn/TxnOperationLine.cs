using System.Globalization;
using Google.Protobuf;
using Regatta.Cli.Input;
using Regatta.Protocol.Mvcc;

namespace Regatta.Cli.Txn;

/// <summary>Parses one operation of <c>kv txn</c> input: a put, a get or a del.</summary>
/// <remarks>
/// The syntax is <c>put KEY VALUE [--prev-kv]</c>, <c>get KEY [RANGE_END] [--prefix] [--limit N] [--keys-only] [--count-only]</c> or <c>del
/// KEY [RANGE_END] [--prefix] [--prev-kv] [--count]</c>.
/// </remarks>
internal static class TxnOperationLine
{
    /// <exception cref="FormatException">The line is invalid; the message says why.</exception>
    public static RequestOp Parse(string line)
    {
        List<TxnWord> words = TxnLexer.Words(line, withSigns: false);
        string verb = words[0].Text;
        (List<TxnWord> operands, Dictionary<string, string> options) = Split(verb, words[1..]);
        return verb switch
        {
            "put" => Put(operands, options),
            "get" => Get(operands, options),
            "del" => Del(operands, options),
            _ => throw new FormatException($"{words[0]} is not an operation; use put, get or del"),
        };
    }

    private static RequestOp Put(List<TxnWord> operands, Dictionary<string, string> options) => operands.Count != 2
        ? throw new FormatException("wrong number of arguments: put takes KEY VALUE; quote anything that contains spaces")
        : new RequestOp
        {
            RequestPut = new() { Key = Bytes(operands[0]), Value = Bytes(operands[1]), PrevKv = options.ContainsKey("--prev-kv") },
        };

    private static RequestOp Get(List<TxnWord> operands, Dictionary<string, string> options)
    {
        KeySelection keys = Keys("get", operands, options);
        return new RequestOp
        {
            RequestRange = new()
            {
                Key = keys.Key,
                RangeEnd = keys.RangeEnd,
                Limit = options.TryGetValue("--limit", out string? limit)
                    ? long.Parse(limit, NumberStyles.None, CultureInfo.InvariantCulture)
                    : 0,
                KeysOnly = options.ContainsKey("--keys-only"),
                CountOnly = options.ContainsKey("--count-only"),
            },
        };
    }

    private static RequestOp Del(List<TxnWord> operands, Dictionary<string, string> options)
    {
        KeySelection keys = Keys("del", operands, options);
        return new RequestOp
        {
            RequestDeleteRange = new()
            {
                Key = keys.Key,
                RangeEnd = keys.RangeEnd,
                PrevKv = options.ContainsKey("--prev-kv"),
                Count = options.ContainsKey("--count"),
            },
        };
    }

    private static KeySelection Keys(string verb, List<TxnWord> operands, Dictionary<string, string> options)
    {
        bool prefix = options.ContainsKey("--prefix");
        if (operands.Count is 0 or > 2 || (operands.Count == 2 && prefix))
            throw new FormatException($"wrong number of arguments; use `{verb} KEY`, `{verb} KEY RANGE_END` or `{verb} --prefix PREFIX`");
        if (prefix && verb == "del" && Bytes(operands[0]).IsEmpty)
            throw new FormatException("del --prefix needs a non-empty prefix; an empty one would delete every key");
        if (prefix)
            return KeySelection.Prefix(Bytes(operands[0]));
        return new(Bytes(operands[0]), operands.Count == 2 ? NotEmpty(Bytes(operands[1])) : ByteString.Empty);
    }

    private static (List<TxnWord> Operands, Dictionary<string, string> Options) Split(string verb, List<TxnWord> words)
    {
        string[] allowed = verb switch
        {
            "put" => ["--prev-kv"],
            "get" => ["--prefix", "--limit", "--keys-only", "--count-only"],
            _ => ["--prefix", "--prev-kv", "--count"],
        };
        List<TxnWord> operands = [];
        Dictionary<string, string> options = [];
        for (int i = 0; i < words.Count; i++)
        {
            if (!words[i].IsOption)
                operands.Add(words[i]);
            else if (!allowed.Contains(words[i].Text))
                throw new FormatException(
                    $"{verb} has no option {words[i]} (valid options: {string.Join(", ", allowed)}); "
                    + "put quotes around a key or value that starts with --");
            else if (!options.TryAdd(words[i].Text, words[i].Text == "--limit" ? Limit(words, ++i) : ""))
                throw new FormatException($"{words[i]} is given twice");
        }
        return (operands, options);
    }

    private static string Limit(List<TxnWord> words, int at) =>
        at < words.Count && long.TryParse(words[at].Text, NumberStyles.None, CultureInfo.InvariantCulture, out _)
            ? words[at].Text
            : throw new FormatException("--limit needs a whole number");

    private static ByteString Bytes(TxnWord word) => ByteString.CopyFrom(word.Bytes);

    // Reject an empty range end, because the server would treat the request as one for a single key.
    private static ByteString NotEmpty(ByteString end) => end.IsEmpty
        ? throw new FormatException("RANGE_END is empty; give the end of the key range, or omit that argument for a single key")
        : end;
}
