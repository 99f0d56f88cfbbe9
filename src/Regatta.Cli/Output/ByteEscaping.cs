using System.Buffers;
using System.Globalization;
using System.Text;

namespace Regatta.Cli.Output;

/// <summary>
/// Converts bytes to one line of readable text and back. Printable UTF-8 stays as it is; backslashes, control characters and invalid UTF-8
/// are escaped as \\, \n, \t, \r or \xNN. Each byte string has exactly one such text, which <c>--escaped</c> and <c>kv txn</c> accept.
/// </summary>
internal static class ByteEscaping
{
    public static string Escape(ReadOnlySpan<byte> bytes) => Format(bytes, keepLines: false);

    /// <summary>
    /// Like <see cref="Escape"/>, but keeps line feeds, tabs and backslashes. The result is for display and cannot be parsed back.
    /// </summary>
    public static string EscapeForTerminal(ReadOnlySpan<byte> bytes) => Format(bytes, keepLines: true);

    public static string EscapeAndTruncate(ReadOnlySpan<byte> bytes, int maxLength)
    {
        // Escape only as many bytes as can be shown. A UTF-8 character has at most 4 bytes and yields at least one character of text.
        string text = Escape(bytes[..Math.Min(bytes.Length, 4 * (maxLength + 1))]);
        return text.Length <= maxLength && bytes.Length <= 4 * (maxLength + 1) ? text : TruncateAtRuneBoundary(text, maxLength - 3) + "...";
    }

    /// <returns>False if a backslash is not followed by n, t, r, \, ", ' or xNN.</returns>
    public static bool TryParse(string text, out byte[] bytes, out string? error)
    {
        ArrayBufferWriter<byte> buffer = new(text.Length + 1);
        error = null;
        ReadOnlySpan<char> rest = text;
        while (!rest.IsEmpty && error is null)
        {
            int escapeIndex = rest.IndexOf('\\');
            ReadOnlySpan<char> run = escapeIndex < 0 ? rest : rest[..escapeIndex];
            Encoding.UTF8.GetBytes(run, buffer);
            rest = rest[run.Length..];
            if (!rest.IsEmpty)
                error = ParseEscape(ref rest, buffer);
        }
        bytes = buffer.WrittenSpan.ToArray();
        return error is null;
    }

    private static string? ParseEscape(ref ReadOnlySpan<char> rest, ArrayBufferWriter<byte> buffer)
    {
        if (rest.Length >= 4 && rest[1] == 'x'
            && byte.TryParse(rest[2..4], NumberStyles.AllowHexSpecifier, CultureInfo.InvariantCulture, out byte value))
        {
            buffer.Write([value]);
            rest = rest[4..];
            return null;
        }
        int index = rest.Length < 2 ? -1 : "ntr\\\"'".IndexOf(rest[1], StringComparison.Ordinal);
        if (index < 0)
            return $"\"{rest[..Math.Min(rest.Length, 4)]}\" is not an escape; use \\n \\t \\r \\\\ \\\" \\' or \\xNN";
        buffer.Write([(byte)"\n\t\r\\\"'"[index]]);
        rest = rest[2..];
        return null;
    }

    private static string Format(ReadOnlySpan<byte> bytes, bool keepLines)
    {
        StringBuilder text = new(bytes.Length);
        while (!bytes.IsEmpty)
        {
            bool isValid = Rune.DecodeFromUtf8(bytes, out Rune rune, out int length) == OperationStatus.Done;
            if (!isValid || (IsUnsafeToPrint(rune) && !(keepLines && rune.Value is '\n' or '\t')))
                AppendEscaped(text, bytes[..length]);
            else if (rune.Value == '\\' && !keepLines)
                text.Append(@"\\");
            else
                text.Append(rune);
            bytes = bytes[length..];
        }
        return text.ToString();
    }

    private static void AppendEscaped(StringBuilder text, ReadOnlySpan<byte> bytes)
    {
        foreach (byte value in bytes)
        {
            if (value == '\n')
                text.Append(@"\n");
            else if (value == '\t')
                text.Append(@"\t");
            else if (value == '\r')
                text.Append(@"\r");
            else
                text.Append(CultureInfo.InvariantCulture, $"\\x{value:x2}");
        }
    }

    // Terminals interpret control characters, and format characters such as direction overrides can disguise text.
    private static bool IsUnsafeToPrint(Rune rune) => Rune.GetUnicodeCategory(rune)
        is UnicodeCategory.Control or UnicodeCategory.Format or UnicodeCategory.LineSeparator or UnicodeCategory.ParagraphSeparator;

    private static string TruncateAtRuneBoundary(string text, int maxLength)
    {
        if (text.Length <= maxLength)
            return text;
        return text[..(char.IsHighSurrogate(text[maxLength - 1]) ? maxLength - 1 : maxLength)];
    }
}
