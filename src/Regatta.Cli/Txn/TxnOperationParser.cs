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
internal static class TxnOperationParser
{
    /// <exception cref="FormatException">The line is invalid; the message says why.</exception>
    public static RequestOp Parse(string line)
    {
        List<TxnLexerToken> tokens = TxnLexer.Tokenize(line, splitOperators: false);
        string verb = tokens[0].Text;
        (List<TxnLexerToken> operands, Dictionary<string, string> options) = SplitOptions(verb, tokens[1..]);
        return verb switch
        {
            "put" => ParsePut(operands, options),
            "get" => ParseGet(operands, options),
            "del" => ParseDelete(operands, options),
            _ => throw new FormatException($"{tokens[0]} is not an operation; use put, get or del"),
        };
    }

    private static RequestOp ParsePut(List<TxnLexerToken> operands, Dictionary<string, string> options)
    {
        if (operands.Count != 2)
            throw new FormatException("wrong number of arguments: put takes KEY VALUE; quote anything that contains spaces");
        return new RequestOp
        {
            RequestPut = new() { Key = ToBytes(operands[0]), Value = ToBytes(operands[1]), PrevKv = options.ContainsKey("--prev-kv") },
        };
    }

    private static RequestOp ParseGet(List<TxnLexerToken> operands, Dictionary<string, string> options)
    {
        KeySelection keys = ParseKeys("get", operands, options);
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

    private static RequestOp ParseDelete(List<TxnLexerToken> operands, Dictionary<string, string> options)
    {
        KeySelection keys = ParseKeys("del", operands, options);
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

    private static KeySelection ParseKeys(string verb, List<TxnLexerToken> operands, Dictionary<string, string> options)
    {
        bool isPrefix = options.ContainsKey("--prefix");
        if (operands.Count is 0 or > 2 || (operands.Count == 2 && isPrefix))
            throw new FormatException($"wrong number of arguments; use `{verb} KEY`, `{verb} KEY RANGE_END` or `{verb} --prefix PREFIX`");
        if (operands is [_, { IsQuoted: false, Text: ['#', ..] } end])
            throw new FormatException($"{end} would be the end of a range; put a comment on its own line, or quote the end");
        if (isPrefix && verb == "del" && ToBytes(operands[0]).IsEmpty)
            throw new FormatException("del --prefix needs a non-empty prefix; an empty one would delete every key");
        if (isPrefix)
            return KeySelection.Prefix(ToBytes(operands[0]));
        return new(ToBytes(operands[0]), operands.Count == 2 ? RequireNonEmpty(ToBytes(operands[1])) : ByteString.Empty);
    }

    private static (List<TxnLexerToken> Operands, Dictionary<string, string> Options) SplitOptions(string verb, List<TxnLexerToken> tokens)
    {
        string[] allowedOptions = verb switch
        {
            "put" => ["--prev-kv"],
            "get" => ["--prefix", "--limit", "--keys-only", "--count-only"],
            _ => ["--prefix", "--prev-kv", "--count"],
        };
        List<TxnLexerToken> operands = [];
        Dictionary<string, string> options = [];
        for (int i = 0; i < tokens.Count; i++)
        {
            if (!tokens[i].IsOption)
                operands.Add(tokens[i]);
            else if (!allowedOptions.Contains(tokens[i].Text))
                throw new FormatException(
                    $"{verb} has no option {tokens[i]} (valid options: {string.Join(", ", allowedOptions)}); "
                    + "put quotes around a key or value that starts with --");
            else if (!options.TryAdd(tokens[i].Text, tokens[i].Text == "--limit" ? ReadLimit(tokens, ++i) : ""))
                throw new FormatException($"{tokens[i]} is given twice");
        }
        return (operands, options);
    }

    private static string ReadLimit(List<TxnLexerToken> tokens, int index)
    {
        if (index < tokens.Count && long.TryParse(tokens[index].Text, NumberStyles.None, CultureInfo.InvariantCulture, out _))
            return tokens[index].Text;
        throw new FormatException("--limit needs a whole number");
    }

    private static ByteString ToBytes(TxnLexerToken token) => ByteString.CopyFrom(token.Bytes);

    // Reject an empty range end, because the server would treat the request as one for a single key.
    private static ByteString RequireNonEmpty(ByteString end)
    {
        if (end.IsEmpty)
            throw new FormatException("RANGE_END is empty; give the end of the key range, or omit that argument for a single key");
        return end;
    }
}
