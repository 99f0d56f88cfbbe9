using System.Globalization;
using Google.Protobuf;
using Regatta.Protocol.Mvcc;

namespace Regatta.Cli.Txn;

/// <summary>
/// Parses one compare (condition) of <c>kv txn</c> input: <c>TARGET(KEY [, RANGE_END]) OPERATOR VALUE</c>, <c>exists(KEY)</c> or
/// <c>missing(KEY)</c>. TARGET is value, version, create or mod.
/// </summary>
internal static class TxnCompareParser
{
    private const string SyntaxHint =
        "expected a condition such as value(KEY) = VALUE, version(KEY) > 0, exists(KEY) or missing(KEY); "
        + "put, get and del belong in the success or failure section";

    /// <exception cref="FormatException">The line is invalid; the message says why.</exception>
    public static Compare Parse(string line)
    {
        List<TxnLexerToken> tokens = TxnLexer.Tokenize(line, splitOperators: true);
        if (tokens.Count < 4 || !tokens[1].Is("("))
            throw new FormatException(SyntaxHint);
        Compare compare = new() { Key = ByteString.CopyFrom(tokens[2].Bytes) };
        int closeIndex = 3;
        if (tokens[3].Is(",") && tokens.Count > 5)
        {
            compare.RangeEnd = ByteString.CopyFrom(tokens[4].Bytes);
            if (compare.RangeEnd.IsEmpty)
                throw new FormatException("RANGE_END is empty; give the end of the key range, or omit that argument for a single key");
            closeIndex = 5;
        }
        if (!tokens[closeIndex].Is(")"))
            throw new FormatException(SyntaxHint);
        return ParseCondition(compare, tokens[0].Text, tokens[(closeIndex + 1)..]);
    }

    private static Compare ParseCondition(Compare compare, string target, List<TxnLexerToken> rest)
    {
        if (target is "exists" or "missing")
        {
            if (rest.Count > 0)
                throw new FormatException($"unexpected {rest[0]} after {target}(KEY); this condition takes no operator or value");
            if (target == "missing")
                SetTarget(compare, "version", new TxnLexerToken([], "0", false));
            return compare;
        }
        if (rest.Count != 2)
            throw new FormatException(SyntaxHint);
        compare.Result = rest[0].Text switch
        {
            "=" or "==" => Compare.Types.CompareResult.Equal,
            "!=" => Compare.Types.CompareResult.NotEqual,
            "<" => Compare.Types.CompareResult.Less,
            ">" => Compare.Types.CompareResult.Greater,
            _ => throw new FormatException($"the operator {rest[0]} is not supported; use =, !=, < or >"),
        };
        SetTarget(compare, target, rest[1]);
        return compare;
    }

    // Sets the field to compare (value, version, create or mod) and the value to compare it with. Also accepts etcdctl's abbreviations:
    // val, ver, c and m.
    private static void SetTarget(Compare compare, string target, TxnLexerToken value)
    {
        switch (target)
        {
            case "value" or "val":
                compare.Target = Compare.Types.CompareTarget.Value;
                compare.Value = ByteString.CopyFrom(value.Bytes);
                break;
            case "version" or "ver":
                compare.Target = Compare.Types.CompareTarget.Version;
                compare.Version = ParseNumber(value);
                break;
            case "create" or "c":
                compare.Target = Compare.Types.CompareTarget.Create;
                compare.CreateRevision = ParseNumber(value);
                break;
            case "mod" or "m":
                compare.Target = Compare.Types.CompareTarget.Mod;
                compare.ModRevision = ParseNumber(value);
                break;
            default:
                throw new FormatException($"unknown condition {target}(KEY); use value, version, create, mod, exists or missing");
        }
    }

    private static long ParseNumber(TxnLexerToken token)
    {
        if (!long.TryParse(token.Text, NumberStyles.AllowLeadingSign, CultureInfo.InvariantCulture, out long number))
            throw new FormatException($"{token} is not a whole number, so it cannot be a version or revision");
        return number;
    }
}
