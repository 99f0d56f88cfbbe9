using System.Text;
using CsvHelper;
using Regatta.Cli.Output;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>
/// The header of a CSV file: its first row with several cells. Rows with one cell above it are titles. The separator is the one with which
/// the header has the key's column, so nothing is guessed from the data.
/// </summary>
/// <param name="Names">The names of the columns, trimmed. A spreadsheet can add columns without one.</param>
/// <param name="IsPadded">Whether the file was typed with spaces after its separators, which then belong to no cell.</param>
internal sealed record CsvHeader(char Separator, long Line, string[] Names, bool IsPadded, int TitleRows)
{
    /// <summary>The header must end within so many bytes from the start.</summary>
    public const int MaxBytes = 1 << 20;

    private const string Separators = ",;\t|";

    /// <param name="start">The first bytes of the file.</param>
    /// <exception cref="InvalidDataException">There is no header with this column, or it has a name twice.</exception>
    public static CsvHeader Find(ReadOnlyMemory<byte> start, string keyColumn)
    {
        CsvHeader[] candidates = [.. Separators.Select(separator => ReadFirstRow(start, separator)).OfType<CsvHeader>()];
        CsvHeader? header = candidates.Where(candidate => candidate.IndexOf(keyColumn) >= 0).MinBy(static candidate => candidate.Line)
            ?? candidates.MinBy(static candidate => (candidate.Line, -candidate.Names.Length));
        if (header is null)
            throw new InvalidDataException("line 1: there is no header with at least two columns, separated by commas, semicolons or tabs");
        header.GetColumn(keyColumn, RecordColumns.KeyOptionName);
        HashSet<string> seen = new(StringComparer.OrdinalIgnoreCase);
        if (Array.Find(header.Names, name => name.Length > 0 && !seen.Add(name)) is { } repeated)
            throw new InvalidDataException($"line {header.Line}: the header has the column {Show(repeated)} twice; rename one of them");
        return header;
    }

    public static string Show(string text) => ByteEscaping.EscapeAndTruncate(Encoding.UTF8.GetBytes(text), 200);

    /// <summary>Letter case does not matter.</summary>
    /// <returns>-1 if there is no such column.</returns>
    public int IndexOf(string name) => Array.FindIndex(Names, other => other.Equals(name, StringComparison.OrdinalIgnoreCase));

    /// <exception cref="InvalidDataException">There is no such column.</exception>
    public int GetColumn(string name, string optionName)
    {
        if (IndexOf(name) is >= 0 and int index)
            return index;
        throw new InvalidDataException(
            $"line {Line}: the header has no column {Show(name)}, only {Show(string.Join(", ", Names.Take(50)))}; "
            + $"name one with {optionName}, or delete this line if the header comes later");
    }

    private static CsvHeader? ReadFirstRow(ReadOnlyMemory<byte> start, char separator)
    {
        CsvReaderOptions options = new() { Separator = separator, HasHeader = false, TrackLineNumbers = true, TrimWhitespace = true };
        using CsvReader rows = CsvReader.Create(start, options);
        int titleRows = 0;
        while (rows.Read())
        {
            string[] names = [.. Enumerable.Range(0, rows.FieldCount).Select(index => rows.GetString(index).Trim())];
            int nameCount = names.Count(static name => name.Length > 0);
            if (nameCount > 1)
                return new CsvHeader(separator, rows.LineNumber, names, HasPadding(rows.RawRecord, separator), titleRows);
            // Excel reads a first line such as sep=; as the separator's name.
            if (nameCount == 1 && !rows.RawRecord.StartsWith("sep="u8))
                titleRows++;
        }

        return null;
    }

    private static bool HasPadding(ReadOnlySpan<byte> row, char separator) =>
        row.Count([(byte)separator, (byte)' ']) == row.Count((byte)separator);
}
