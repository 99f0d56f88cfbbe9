using System.Buffers;
using System.Globalization;
using System.Text;
using System.Text.Encodings.Web;
using System.Text.Json;
using System.Text.Unicode;
using Google.Protobuf;

namespace Regatta.Cli.Output;

/// <summary>
/// Prints a command's result rows in the format chosen with <c>-o</c>. A cell holds a string, an integer or a list of strings, or null if
/// its value is unknown. Column names become JSON field names or upper-case table headings. JSON output also supports nested records.
/// </summary>
internal static class Records
{
    private const int ShownValue = 60;

    private static readonly JsonWriterOptions Json = new() { Encoder = JavaScriptEncoder.UnsafeRelaxedJsonEscaping };

    public static void Write(OutputSink output, OutputFormat format, string[] columns, IEnumerable<object?[]> rows)
    {
        switch (format)
        {
            case OutputFormat.Table:
                string[] headings = [.. columns.Select(static column => column.Replace('_', ' ').ToUpperInvariant())];
                Encoding.UTF8.GetBytes(TableText.Render(headings, rows.Select(Cells)), output);
                break;
            case OutputFormat.Json:
                WriteJsonLine(output, writer =>
                {
                    writer.WriteStartArray();
                    foreach (object?[] row in rows)
                        WriteObject(writer, columns.Zip(row));
                    writer.WriteEndArray();
                });
                break;
            case OutputFormat.JsonLines:
                foreach (object?[] row in rows)
                    WriteJsonLine(output, writer => WriteObject(writer, columns.Zip(row)));
                break;
            default:
                foreach (object?[] row in rows)
                    output.WriteLine(string.Join('\t', Cells(row)));
                break;
        }
    }

    /// <summary>Prints a single record: as an object in JSON, or as "name value" lines in the simple format.</summary>
    public static void WriteOne(OutputSink output, OutputFormat format, params (string Name, object? Value)[] fields)
    {
        switch (format)
        {
            case OutputFormat.Table:
                Write(output, format, [.. fields.Select(static field => field.Name)], [[.. fields.Select(static field => field.Value)]]);
                break;
            case OutputFormat.Simple:
                foreach ((string name, object? value) in fields)
                    output.WriteLine($"{name} {Cell(value)}");
                break;
            default:
                WriteJsonLine(output, writer => WriteObject(writer, fields));
                break;
        }
    }

    /// <summary>Returns the cell for a key's value. Long values are truncated in the table format.</summary>
    public static ByteString? ValueCell(ByteString? value, OutputFormat format)
    {
        if (format != OutputFormat.Table || value is not { Length: > ShownValue })
            return value;
        ReadOnlySpan<byte> shown = value.Span[..ShownValue];
        if (Rune.DecodeLastFromUtf8(shown, out _, out int partial) == OperationStatus.NeedMoreData)
            shown = shown[..^partial];
        return ByteString.CopyFrom((ReadOnlySpan<byte>)[.. shown, .. "..."u8]);
    }

    /// <summary>Prints one row as a JSON object, without a line break.</summary>
    public static void WriteJsonObject(OutputSink output, string[] columns, object?[] row)
    {
        using Utf8JsonWriter writer = new(output, Json);
        WriteObject(writer, columns.Zip(row));
    }

    public static string TimeText(DateTimeOffset time) =>
        time.UtcDateTime.ToString("yyyy-MM-dd'T'HH:mm:ss'Z'", CultureInfo.InvariantCulture);

    private static void WriteJsonLine(OutputSink output, Action<Utf8JsonWriter> write)
    {
        using (Utf8JsonWriter writer = new(output, Json))
            write(writer);
        output.WriteLine("");
    }

    private static void WriteObject(Utf8JsonWriter writer, IEnumerable<(string, object?)> fields)
    {
        writer.WriteStartObject();
        foreach ((string name, object? value) in fields)
        {
            if (value is ByteString bytes && !Utf8.IsValid(bytes.Span))
            {
                writer.WriteBase64String(name + "_b64", bytes.Span);
                continue;
            }

            writer.WritePropertyName(name);
            WriteValue(writer, value);
        }
        writer.WriteEndObject();
    }

    private static void WriteValue(Utf8JsonWriter writer, object? value)
    {
        switch (value)
        {
            case null:
                writer.WriteNullValue();
                break;
            case int or uint or long or ulong:
                writer.WriteNumberValue(Convert.ToDecimal(value, CultureInfo.InvariantCulture));
                break;
            case ByteString bytes:
                writer.WriteStringValue(Utf8.IsValid(bytes.Span) ? bytes.ToStringUtf8() : EscapedText.Of(bytes.Span));
                break;
            case bool flag:
                writer.WriteBooleanValue(flag);
                break;
            case IEnumerable<(string, object?)> fields:
                WriteObject(writer, fields);
                break;
            case IEnumerable<object> list:
                writer.WriteStartArray();
                foreach (object item in list)
                    WriteValue(writer, item);
                writer.WriteEndArray();
                break;
            default:
                writer.WriteStringValue((string)value);
                break;
        }
    }

    private static string[] Cells(object?[] row) => [.. row.Select(Cell)];

    private static string Cell(object? value) => value switch
    {
        null => "-",
        string text => EscapedText.Of(Encoding.UTF8.GetBytes(text)),
        ByteString bytes => EscapedText.Of(bytes.Span),
        IEnumerable<string> list => string.Join(',', list),
        _ => Convert.ToString(value, CultureInfo.InvariantCulture)!,
    };
}
