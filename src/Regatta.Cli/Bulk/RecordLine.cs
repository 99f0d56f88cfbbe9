using System.Text.Json;
using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Protocol;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Parses one input line of <c>import</c>: a JSON object with a key ("key" or "key_b64") and a value ("value" or "value_b64"). Ignores the
/// revision fields that <c>kv get -o jsonl</c> prints, and rejects any other field to catch typos.
/// </summary>
internal static class RecordLine
{
    private const string Form = "a record is an object with key (or key_b64) and value (or value_b64)";

    /// <returns>An error message, or null if the line is valid.</returns>
    public static string? TryParse(ReadOnlySpan<byte> line, out ByteString key, out ByteString value)
    {
        (ByteString? foundKey, ByteString? foundValue) = (null, null);
        string? error;
        try
        {
            Utf8JsonReader reader = new(line);
            error = ReadObject(ref reader, ref foundKey, ref foundValue);
        }
        catch (JsonException e)
        {
            error = $"this is not JSON: {JsonErrors.Problem(e)} at column {e.BytePositionInLine + 1}";
        }
        (key, value) = (foundKey ?? ByteString.Empty, foundValue ?? ByteString.Empty);
        return error ?? (foundKey is null || foundValue is null ? $"{(foundKey is null ? "key" : "value")} is missing; {Form}" : null);
    }

    private static string? ReadObject(ref Utf8JsonReader reader, ref ByteString? key, ref ByteString? value)
    {
        if (!reader.Read() || reader.TokenType != JsonTokenType.StartObject)
            return Form;
        string? error = null;
        while (error is null && reader.Read() && reader.TokenType == JsonTokenType.PropertyName)
            error = ReadField(ref reader, ref key, ref value);
        // Read on to check that nothing follows the JSON object.
        while (error is null && reader.Read())
            error = Form;
        return error;
    }

    private static string? ReadField(ref Utf8JsonReader reader, ref ByteString? key, ref ByteString? value)
    {
        if (reader.ValueTextEquals("key"u8))
            return ReadText(ref reader, "key", ref key);
        if (reader.ValueTextEquals("value"u8))
            return ReadText(ref reader, "value", ref value);
        if (reader.ValueTextEquals("key_b64"u8))
            return ReadBase64(ref reader, "key", ref key);
        if (reader.ValueTextEquals("value_b64"u8))
            return ReadBase64(ref reader, "value", ref value);
        if (reader.ValueTextEquals("create_revision"u8) || reader.ValueTextEquals("mod_revision"u8) || reader.ValueTextEquals("version"u8))
            return reader.Read() && reader.TokenType == JsonTokenType.Number ? null : "revisions and versions must be numbers";
        return $"{EscapedText.Shortened(reader.ValueSpan, 40)} is not a field of a record; {Form}";
    }

    private static string? ReadText(ref Utf8JsonReader reader, string field, ref ByteString? target)
    {
        if (!reader.Read() || reader.TokenType != JsonTokenType.String)
            return $"{field} is not a string; {Form}";
        if (target is not null)
            return $"{field} is given twice";
        try
        {
            byte[] buffer = new byte[reader.ValueSpan.Length];
            int length = reader.CopyString(buffer);
            target = UnsafeByteOperations.UnsafeWrap(buffer.AsMemory(0, length));
            return null;
        }
        catch (InvalidOperationException)
        {
            return $"{field} is not text (it is not UTF-8, or has half a surrogate pair); give its bytes as {field}_b64";
        }
    }

    private static string? ReadBase64(ref Utf8JsonReader reader, string field, ref ByteString? target)
    {
        if (!reader.Read() || reader.TokenType != JsonTokenType.String || !reader.TryGetBytesFromBase64(out byte[]? bytes))
            return $"{field}_b64 is not a string of base64";
        if (target is not null)
            return $"{field} is given twice";
        target = UnsafeByteOperations.UnsafeWrap(bytes);
        return null;
    }
}
