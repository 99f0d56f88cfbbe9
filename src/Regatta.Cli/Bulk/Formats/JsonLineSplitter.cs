using System.Runtime.CompilerServices;
using Regatta.Cli.Input;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>Reads one record from each line that is not blank. A line ends with LF, CRLF or CR.</summary>
internal static class JsonLineSplitter
{
    public static async IAsyncEnumerable<ParsedRecord> ReadAsync(
        ReadBuffer text, JsonRecordParser parser, [EnumeratorCancellation] CancellationToken token)
    {
        for (long number = 1; ; number++)
        {
            int length;
            while ((length = FindLineLength(text)) < 0 && !text.IsFull)
                await text.FillAsync(token);
            if (length >= 0)
            {
                if (ParseLine(text.Unread.Span[..length], number, parser) is { } record)
                    yield return record;
            }
            else
            {
                yield return ParsedRecord.Malformed(number, $"the line is longer than {ReadBuffer.MaxBytes >> 20} MiB");
                length = await SkipToLastPieceAsync(text, token);
            }

            text.Advance(length);
            if (text.Unread.IsEmpty)
                yield break;
            if (text.Unread.Span is [(byte)'\r'])
                await text.FillAsync(token);
            text.Advance(text.Unread.Span.StartsWith("\r\n"u8) ? 2 : 1);
        }
    }

    /// <returns>The length of the next line without its end, or -1 if the buffer does not have all of it.</returns>
    private static int FindLineLength(ReadBuffer text)
    {
        int length = text.Unread.Span.IndexOfAny((byte)'\n', (byte)'\r');
        return length < 0 && text.HasEnded ? text.Unread.Length : length;
    }

    private static ParsedRecord? ParseLine(ReadOnlySpan<byte> line, long number, JsonRecordParser parser)
    {
        // Files that were joined keep their byte order marks.
        if (line.StartsWith("\uFEFF"u8))
            line = line["\uFEFF"u8.Length..];
        return line.ContainsAnyExcept((byte)' ', (byte)'\t') ? parser.Parse(line, number) : null;
    }

    /// <returns>The length of the rest of the line, which is in the buffer.</returns>
    private static async ValueTask<int> SkipToLastPieceAsync(ReadBuffer text, CancellationToken token)
    {
        int length;
        while ((length = FindLineLength(text)) < 0)
        {
            text.Advance(text.Unread.Length);
            await text.FillAsync(token);
        }

        return length;
    }
}
