using System.Text;
using Google.Protobuf;

namespace Regatta.Server;

/// <summary>Bounds the cost of a request's names before they are validated. A caller can make any of them megabytes long.</summary>
internal static class RequestText
{
    // Far more than a table's name can have, and than the audit log shows of any field.
    private const int MaxLength = 1024;

    /// <summary>Decodes a name, or the start of one that is too long. Invalid UTF-8 makes .NET allocate many times its size.</summary>
    public static string DecodeName(this ByteString name) => Encoding.UTF8.GetString(name.Span[..Math.Min(name.Length, MaxLength)]);

    /// <summary>Cuts a text for a message. Interpolation leaves a buffer of the message's size in each thread's array pool.</summary>
    public static string Abbreviate(this string text) => text.Length > MaxLength ? text[..MaxLength] + "..." : text;
}
