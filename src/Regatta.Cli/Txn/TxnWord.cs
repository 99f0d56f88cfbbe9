using Regatta.Cli.Output;

namespace Regatta.Cli.Txn;

/// <summary>One token of a line of <c>kv txn</c> input, as <c>TxnLexer</c> splits it.</summary>
/// <param name="Bytes">The token as a key or value, with escapes decoded.</param>
/// <param name="Text">The token as text, for matching keywords, options and numbers.</param>
/// <param name="Quoted">Whether the token was in quotes; if so, it is never taken for an option or an operator.</param>
internal readonly record struct TxnWord(byte[] Bytes, string Text, bool Quoted)
{
    public bool Is(string sign) => !Quoted && Text == sign;

    public bool IsOption => !Quoted && Text.StartsWith("--", StringComparison.Ordinal);

    public override string ToString() => Quoted ? $"\"{EscapedText.Of(Bytes)}\"" : Text;
}
