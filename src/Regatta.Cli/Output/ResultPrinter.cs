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
internal static class ResultPrinter
{
    private const int MaxValueDisplayLength = 60;

    private static readonly JsonWriterOptions JsonOptions = new() { Encoder = JavaScriptEncoder.UnsafeRelaxedJsonEscaping };

    public static void Write(BufferedOutput output, OutputFormat format, string[] columns, IEnumerable<object?[]> rows)
    {
        switch (format)
        {
            case OutputFormat.Table:
                string[] headings = [.. columns.Select(static column => column.Replace('_', ' ').ToUpperInvariant())];
                Encoding.UTF8.GetBytes(AlignedColumnFormatter.Render(headings, rows.Select(FormatCells)), output);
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
                    output.WriteLine(string.Join('\t', FormatCells(row)));
                break;
        }
    }

    /// <summary>Prints a single record: as an object in JSON, or as "name value" lines in the simple format.</summary>
    public static void WriteOne(BufferedOutput output, OutputFormat format, params (string Name, object? Value)[] fields)
    {
        switch (format)
        {
            case OutputFormat.Table:
                Write(output, format, [.. fields.Select(static field => field.Name)], [[.. fields.Select(static field => field.Value)]]);
                break;
            case OutputFormat.Simple:
                foreach ((string name, object? value) in fields)
                    output.WriteLine($"{name} {FormatCell(value)}");
                break;
            default:
                WriteJsonLine(output, writer => WriteObject(writer, fields));
                break;
        }
    }

    public static ByteString? TruncateValue(ByteString? value, OutputFormat format)
    {
        if (format != OutputFormat.Table || value is not { Length: > MaxValueDisplayLength })
            return value;
        ReadOnlySpan<byte> prefix = value.Span[..MaxValueDisplayLength];
        if (Rune.DecodeLastFromUtf8(prefix, out _, out int partial) == OperationStatus.NeedMoreData)
            prefix = prefix[..^partial];
        return ByteString.CopyFrom((ReadOnlySpan<byte>)[.. prefix, .. "..."u8]);
    }

    public static void WriteJsonObject(BufferedOutput output, string[] columns, object?[] row)
    {
        using Utf8JsonWriter writer = new(output, JsonOptions);
        WriteObject(writer, columns.Zip(row));
    }

    public static string FormatTime(DateTimeOffset time) =>
        time.UtcDateTime.ToString("yyyy-MM-dd'T'HH:mm:ss'Z'", CultureInfo.InvariantCulture);

    /// <summary>Returns null for 0, which stands for no time.</summary>
    public static string? FormatUnixTime(long milliseconds) =>
        milliseconds > 0 ? FormatTime(DateTimeOffset.FromUnixTimeMilliseconds(milliseconds)) : null;

    public static string? NullIfEmpty(string text) => text.Length > 0 ? text : null;

    private static void WriteJsonLine(BufferedOutput output, Action<Utf8JsonWriter> write)
    {
        using (Utf8JsonWriter writer = new(output, JsonOptions))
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
                writer.WriteStringValue(Utf8.IsValid(bytes.Span) ? bytes.ToStringUtf8() : ByteEscaping.Escape(bytes.Span));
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

    private static string[] FormatCells(object?[] row) => [.. row.Select(FormatCell)];

    private static string FormatCell(object? value) => value switch
    {
        null => "-",
        string text => ByteEscaping.Escape(Encoding.UTF8.GetBytes(text)),
        ByteString bytes => ByteEscaping.Escape(bytes.Span),
        IEnumerable<string> list => string.Join(',', list),
        _ => Convert.ToString(value, CultureInfo.InvariantCulture)!,
    };
}
