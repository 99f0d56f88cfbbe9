using System.Text;

namespace Regatta.Api.Transport;

/// <summary>
/// Decodes every <c>:authority</c> header to the same fixed host name. etcd's Go clients up to 3.5.0 send values such as
/// <c>#initially=[127.0.0.1:2379]</c>, for which Kestrel would reset the stream. No HTTP/2 call depends on the value.
/// </summary>
internal sealed class FixedAuthorityHeaderEncoding : Encoding
{
    private const string Host = "etcd";

    private static readonly FixedAuthorityHeaderEncoding Instance = new();

    /// <returns>This encoding for <c>:authority</c>. Null for other headers, which keep the default encoding.</returns>
    public static Encoding? SelectForHeader(string header) => header == ":authority" ? Instance : null;

    public override int GetMaxCharCount(int byteCount) => Host.Length;

    public override int GetCharCount(byte[] bytes, int index, int count) => Host.Length;

    public override int GetChars(byte[] bytes, int byteIndex, int byteCount, char[] chars, int charIndex)
    {
        Host.CopyTo(chars.AsSpan(charIndex));
        return Host.Length;
    }

    public override int GetMaxByteCount(int charCount) => throw new NotSupportedException();

    public override int GetByteCount(char[] chars, int index, int count) => throw new NotSupportedException();

    public override int GetBytes(char[] chars, int charIndex, int charCount, byte[] bytes, int byteIndex) =>
        throw new NotSupportedException();
}
