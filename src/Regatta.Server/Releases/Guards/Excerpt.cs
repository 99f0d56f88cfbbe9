using Google.Protobuf;
using Regatta.Server.Kv.Readers;

namespace Regatta.Server.Releases.Guards;

/// <summary>Shortens user input for error messages, which must fit in a response header and are shown in terminals.</summary>
internal static class Excerpt
{
    private const int NameLength = 80;

    public static string Quoted(ByteString key) => Quoted(key.ToStringUtf8());

    public static string Quoted(string name) => $"'{Of(name, NameLength)}'";

    /// <summary>Puts text on one line and truncates it to <c>length</c> characters, appending "..." if it was longer.</summary>
    public static string Of(string text, int length)
    {
        string start = ShortText.Of(text, length);
        return start.Length < text.Length ? start + "..." : start;
    }
}
