using System.Text;
using Regatta.Cli.Output;

namespace Regatta.Cli.Txn;

/// <summary>
/// Splits a line of <c>kv txn</c> input into tokens. Double-quoted text may use the escapes of <see cref="ByteEscaping"/>; single-quoted
/// text is literal. Neither may contain a line break.
/// </summary>
internal static class TxnLexer
{
    private const string OperatorChars = "(),=!<>";

    /// <param name="splitOperators">
    /// True to treat parentheses, commas and comparison operators as separate tokens, as needed for a transaction's conditions. If false,
    /// only whitespace separates tokens.
    /// </param>
    /// <exception cref="FormatException">The line is invalid; the message says why.</exception>
    public static List<TxnLexerToken> Tokenize(string line, bool splitOperators)
    {
        List<TxnLexerToken> tokens = [];
        int position = 0;
        while (position < line.Length)
        {
            if (char.IsWhiteSpace(line[position]))
                position++;
            else if (line[position] is '"' or '\'')
                tokens.Add(ReadQuoted(line, ref position));
            else if (splitOperators && OperatorChars.Contains(line[position], StringComparison.Ordinal))
                tokens.Add(ReadOperator(line, ref position));
            else
                tokens.Add(ReadUnquoted(line, ref position, splitOperators));
        }
        return tokens;
    }

    private static TxnLexerToken ReadQuoted(string line, ref int position)
    {
        char quote = line[position];
        int end = position + 1;
        while (end < line.Length && line[end] != quote)
            end += quote == '"' && line[end] == '\\' ? 2 : 1;
        if (end >= line.Length)
            throw new FormatException($"the string that starts at column {position + 1} is not closed; add the closing quote ({quote})");
        string inner = line[(position + 1)..end];
        position = end + 1;
        if (position < line.Length && !char.IsWhiteSpace(line[position])
            && !OperatorChars.Contains(line[position], StringComparison.Ordinal))
            throw new FormatException(
                $"unexpected text after the closing quote at column {end + 1}; add a space, or move the text inside the quotes");
        if (quote == '\'')
            return new(Encoding.UTF8.GetBytes(inner), inner, true);
        if (!ByteEscaping.TryParse(inner, out byte[] bytes, out string? error))
            throw new FormatException(error);
        return new(bytes, inner, true);
    }

    private static TxnLexerToken ReadOperator(string line, ref int position)
    {
        int length = position + 1 < line.Length && line[position] is '=' or '!' && line[position + 1] == '=' ? 2 : 1;
        string text = line.Substring(position, length);
        position += length;
        return new([], text, false);
    }

    private static TxnLexerToken ReadUnquoted(string line, ref int position, bool splitOperators)
    {
        int end = position;
        while (end < line.Length && !char.IsWhiteSpace(line[end])
            && !(splitOperators && OperatorChars.Contains(line[end], StringComparison.Ordinal)))
            end++;
        string text = line[position..end];
        position = end;
        return new(Encoding.UTF8.GetBytes(text), text, false);
    }
}
