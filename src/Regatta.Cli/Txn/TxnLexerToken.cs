using Regatta.Cli.Output;

namespace Regatta.Cli.Txn;

/// <param name="Bytes">The token as a key or value, with escapes decoded.</param>
/// <param name="Text">The token as text, for matching keywords, options and numbers.</param>
/// <param name="IsQuoted">Whether the token was in quotes; if so, it is never taken for an option or an operator.</param>
internal readonly record struct TxnLexerToken(byte[] Bytes, string Text, bool IsQuoted)
{
    public bool Is(string symbol) => !IsQuoted && Text == symbol;

    public bool IsOption => !IsQuoted && Text.StartsWith("--", StringComparison.Ordinal);

    public override string ToString() => IsQuoted ? $"\"{ByteEscaping.Escape(Bytes)}\"" : Text;
}
