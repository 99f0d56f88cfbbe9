using Regatta.Cli.Output;

namespace Regatta.Cli.Txn;

/// <summary>One token of a line of <c>kv txn</c> input, as <c>TxnLexer</c> splits it.</summary>
/// <param name="Bytes">The word's value.</param>
/// <param name="Text">The text, for keywords, options and numbers.</param>
/// <param name="Quoted">Whether it was quoted: then it is neither an option nor a sign.</param>
internal readonly record struct TxnWord(byte[] Bytes, string Text, bool Quoted)
{
    public bool Is(string sign) => !Quoted && Text == sign;

    public bool IsOption => !Quoted && Text.StartsWith("--", StringComparison.Ordinal);

    public override string ToString() => Quoted ? $"\"{EscapedText.Of(Bytes)}\"" : Text;
}
