namespace Regatta.Protocol;

/// <summary>
/// Finds the comments of JSON text. JSONC allows one wherever white space may stand. .NET's parser refuses a comment before a colon, and a
/// line comment that contains U+2028 or U+2029. Thread-safe.
/// </summary>
internal static class JsonComments
{
    /// <summary>Returns the text with spaces instead of its comments. Lines and columns stay the same.</summary>
    public static ReadOnlyMemory<byte> Blank(ReadOnlyMemory<byte> json)
    {
        byte[]? copy = null;
        for (int offset = 0; FindNext(json.Span, offset) is { } comment; offset = comment.End.Value)
        {
            copy ??= json.ToArray();
            foreach (ref byte character in copy.AsSpan(comment))
                character = character == '\n' ? character : (byte)' ';
        }

        return copy ?? json;
    }

    /// <summary>Returns the next comment, or null if there is none or it is not closed.</summary>
    /// <param name="offset">Where to start. It must be outside of strings and comments.</param>
    public static Range? FindNext(ReadOnlySpan<byte> json, int offset)
    {
        while (offset < json.Length)
        {
            ReadOnlySpan<byte> rest = json[offset..];
            if (rest.StartsWith("//"u8))
            {
                int lineLength = rest.IndexOfAny("\r\n"u8);
                return offset..(lineLength < 0 ? json.Length : offset + lineLength);
            }

            if (rest.StartsWith("/*"u8))
            {
                int textLength = rest[2..].IndexOf("*/"u8);
                return textLength < 0 ? null : offset..(offset + textLength + "/**/".Length);
            }

            offset += rest[0] == '"' ? MeasureString(rest) : 1;
        }

        return null;
    }

    /// <summary>Returns the length of the string at the start of the text, with its quotes.</summary>
    private static int MeasureString(ReadOnlySpan<byte> text)
    {
        int end = 1;
        while (end < text.Length && text[end] != '"')
            end += text[end] == '\\' ? 2 : 1;
        return end + 1;
    }
}
