using System.Buffers.Text;
using System.Security.Cryptography;
using Google.Protobuf;
using Regatta.Protocol.Replication;
using Regatta.Server.Options;

namespace Regatta.Server.Membership.Joining;

/// <summary>
/// A token starts with a fixed prefix that secret scanners can recognize, followed by its content and a checksum in base64url.
/// </summary>
internal static class JoinTokenText
{
    private const string Prefix = "regatta-join-1.";
    private const int ChecksumBytes = 6;

    public static string Format(JoinToken token)
    {
        byte[] content = token.ToByteArray();
        return Prefix + Base64Url.EncodeToString([.. content, .. Checksum(content)]);
    }

    /// <exception cref="JoinException">The text is not a join token. The error message never includes the text.</exception>
    public static JoinToken Parse(string text)
    {
        if (text.StartsWith(Prefix, StringComparison.Ordinal) && Decode(text[Prefix.Length..]) is { HistoryId.Length: 16 } token
            && token.Issuers.Count > 0 && token.Issuers.All(static issuer => SiteAddress.TryParse(issuer, out _)))
            return token;
        throw new JoinException(
            "the join token is mistyped or incomplete: copy the token's whole line from the output of `regatta site invite`");
    }

    private static JoinToken? Decode(string text)
    {
        try
        {
            ReadOnlySpan<byte> bytes = Base64Url.DecodeFromChars(text);
            if (bytes.Length > ChecksumBytes && bytes.EndsWith(Checksum(bytes[..^ChecksumBytes])))
                return JoinToken.Parser.ParseFrom(bytes[..^ChecksumBytes]);
            return null;
        }
        catch (Exception e) when (e is FormatException or InvalidProtocolBufferException)
        {
            return null;
        }
    }

    private static byte[] Checksum(ReadOnlySpan<byte> content) => SHA256.HashData(content)[..ChecksumBytes];
}
