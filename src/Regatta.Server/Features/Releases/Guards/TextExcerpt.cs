using Google.Protobuf;
using Regatta.Security;

namespace Regatta.Server.Features.Releases.Guards;

/// <summary>Shortens user input for error messages, which must fit in a response header and are shown in terminals.</summary>
internal static class TextExcerpt
{
    private const int MaxNameLength = 80;

    public static string Quoted(ByteString key) => Quoted(key.ToStringUtf8());

    public static string Quoted(string name) => $"'{Truncate(name, MaxNameLength)}'";

    public static string Truncate(string text, int maxLength)
    {
        string start = UntrustedText.SanitizeLine(text, maxLength);
        return start.Length < text.Length ? start + "..." : start;
    }
}
