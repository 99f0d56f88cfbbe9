using System.Buffers;
using System.Runtime.CompilerServices;
using System.Text;
using CsvHelper;
using Regatta.Cli.Input;
using Regatta.Cli.Output;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>
/// Turns the rows of a CSV file into records. The value is one cell, or a JSON object of all cells but the key. Cells stay text.
/// </summary>
internal sealed class CsvRecords
{
    private const int MaxRowBytes = 8 << 20;

    private static readonly SearchValues<byte> NumberCharacters = SearchValues.Create("0123456789.,"u8);

    private readonly CsvHeader _header;
    private readonly byte[][] _names;
    private readonly int _keyIndex;

    /// <summary>-1 if the value is an object.</summary>
    private readonly int _valueIndex;

    private readonly ArrayBufferWriter<byte> _key = new();
    private readonly ArrayBufferWriter<byte> _value = new();
    private string? _quotingError;

    private CsvRecords(CsvHeader header, RecordColumns columns)
    {
        (_header, _names) = (header, Array.ConvertAll(header.Names, Encoding.UTF8.GetBytes));
        _keyIndex = header.IndexOf(columns.KeyOrDefault);
        bool hasTwoColumns = _names.Count(static name => name.Length > 0) == 2;
        if (columns.Value is { } valueColumn)
            _valueIndex = header.GetColumn(valueColumn, RecordColumns.ValueOptionName);
        else
            _valueIndex = hasTwoColumns && header.IndexOf("value") != _keyIndex ? header.IndexOf("value") : -1;
    }

    /// <exception cref="InvalidDataException">The header is missing or lacks a column, or the end of a row cannot be found.</exception>
    public static async IAsyncEnumerable<ParsedRecord> ReadAsync(
        ReadBuffer text, RecordColumns columns, ImportNotes notes, [EnumeratorCancellation] CancellationToken token)
    {
        await text.FillAsync(CsvHeader.MaxBytes, token);
        CsvHeader header = CsvHeader.Find(text.Unread, columns.KeyOrDefault);
        notes.TitleRows = header.TitleRows;
        CsvRecords records = new(header, columns);
        await using CsvReader rows = CsvReader.Create(text, records.CreateOptions(), leaveOpen: true);
        while (await records.ReadRowAsync(rows, token))
        {
            if (rows.LineNumber <= header.Line || IsBlank(rows))
                continue;
            records.ThrowIfRowsAreSwallowed(rows);
            ParsedRecord record = records.ToRecord(rows);
            if (IsTotal(record.Key.Span))
                notes.TotalLine = record.Position;
            yield return record;
        }
    }

    // A spreadsheet writes an empty row as its separators.
    private static bool IsBlank(CsvReader row)
    {
        for (int index = 0; index < row.FieldCount; index++)
        {
            if (row.GetSpan(index).ContainsAnyExcept((byte)' ', (byte)'\t'))
                return false;
        }

        return true;
    }

    private static bool IsTotal(ReadOnlySpan<byte> key) =>
        Ascii.EqualsIgnoreCase(key, "total"u8) || Ascii.EqualsIgnoreCase(key, "grand total"u8) || Ascii.EqualsIgnoreCase(key, "sum"u8);

    private static string DescribeQuoting(CsvMalformedReason reason) => reason == CsvMalformedReason.UnterminatedQuote
        ? "a quote is never closed"
        : "a quote is in the middle of a cell; put the whole cell in quotes, and double each quote inside it";

    private static bool HasOuterSpace(ReadOnlySpan<byte> key) =>
        key.Trim(" \t\r\n"u8).Length < key.Length || key.StartsWith("\u00A0"u8) || key.EndsWith("\u00A0"u8);

    // Excel saves a barcode of 12 digits or more as 1.23457E+11, so different rows would get one key.
    private static bool IsRoundedNumber(ReadOnlySpan<byte> key) =>
        key is [_, .., (byte)'E', (byte)'+', _, _] && !key[..^4].ContainsAnyExcept(NumberCharacters);

    private CsvReaderOptions CreateOptions() => new()
    {
        Separator = _header.Separator,
        HasHeader = false,
        TrimWhitespace = _header.IsPadded,
        TrackLineNumbers = true,
        MaxRecordSize = MaxRowBytes,
        OnMalformedRecord = row => _quotingError = DescribeQuoting(row.Reason),
    };

    private async ValueTask<bool> ReadRowAsync(CsvReader rows, CancellationToken token)
    {
        _quotingError = null;
        try
        {
            return await rows.ReadAsync(token);
        }
        catch (CsvFormatException e)
        {
            throw new InvalidDataException(
                $"line {e.LineNumber}: the row is longer than {MaxRowBytes >> 20} MiB; look for a quote that is never closed", e);
        }
    }

    /// <summary>Skipping such a row would also skip the rows that its quote has taken in, so it ends the import.</summary>
    private void ThrowIfRowsAreSwallowed(CsvReader row)
    {
        if (_quotingError is null)
            return;
        for (int index = 0; index < row.FieldCount; index++)
        {
            if (row.GetSpan(index).TrimEnd("\r\n"u8).ContainsAny((byte)'\n', (byte)'\r'))
                throw new InvalidDataException($"line {row.LineNumber}: a quote is never closed, so its cell takes in the following lines");
        }
    }

    private ParsedRecord ToRecord(CsvReader row)
    {
        if ((_quotingError ?? FindShapeError(row)) is { } error)
            return ParsedRecord.Malformed(row.LineNumber, error);
        _key.ResetWrittenCount();
        _key.Write(row.GetSpan(_keyIndex));
        if (HasOuterSpace(_key.WrittenSpan))
            return ParsedRecord.Malformed(row.LineNumber, "the key begins or ends with a space; remove it");
        if (IsRoundedNumber(_key.WrittenSpan))
            return ParsedRecord.Malformed(row.LineNumber, "the key is a number that a spreadsheet has rounded; format its column as text");
        _value.ResetWrittenCount();
        if (_valueIndex >= 0)
            _value.Write(row.GetSpan(_valueIndex));
        else
            WriteObject(row);
        return new ParsedRecord(row.LineNumber, _key.WrittenMemory, _value.WrittenMemory);
    }

    private string? FindShapeError(CsvReader row)
    {
        for (int index = 0; index < Math.Max(row.FieldCount, _names.Length); index++)
        {
            bool hasName = index < _names.Length && _names[index].Length > 0;
            if (hasName && index >= row.FieldCount)
                return $"the row has no cell for the column {CsvHeader.Show(_header.Names[index])}";
            if (!hasName && index < row.FieldCount && !row.GetSpan(index).IsEmpty)
                return $"cell {index + 1} has no name in the header; name it, or quote the cell before it if that has a separator";
        }

        return IsHeader(row) ? "this row repeats the header; delete it" : null;
    }

    private bool IsHeader(CsvReader row)
    {
        for (int index = 0; index < Math.Min(row.FieldCount, _names.Length); index++)
        {
            // Files that were joined keep their byte order marks.
            ReadOnlySpan<byte> cell = row.GetSpan(index);
            if (!(cell.StartsWith("\uFEFF"u8) ? cell["\uFEFF"u8.Length..] : cell).Trim((byte)' ').SequenceEqual(_names[index]))
                return false;
        }

        return true;
    }

    private void WriteObject(CsvReader row)
    {
        for (int index = 0; index < _names.Length; index++)
        {
            if (index == _keyIndex || _names[index].Length == 0)
                continue;
            _value.Write(_value.WrittenCount == 0 ? "{"u8 : ","u8);
            JsonBytesWriter.WriteString(_value, _names[index]);
            _value.Write(":"u8);
            JsonBytesWriter.WriteString(_value, row.GetSpan(index));
        }

        _value.Write("}"u8);
    }
}
