using System.Buffers;
using System.Buffers.Text;
using System.Text.Json;
using Regatta.Cli.Output;
using Regatta.Protocol;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Parses one input line of <c>import</c>: a JSON object with a key ("key" or "key_b64") and a value ("value" or "value_b64"). Ignores the
/// revision fields that <c>kv get -o jsonl</c> prints, and rejects any other field to catch typos. Reuses its buffer for each line.
/// </summary>
internal sealed class ImportLineParser
{
    private const string SyntaxHint = "a record is an object with key (or key_b64) and value (or value_b64)";

    private byte[] _decodeBuffer = [];
    private int _usedBytes;
    private Range? _keyBufferRange;
    private Range? _valueBufferRange;

    /// <summary>The key of the last valid line. The next line overwrites it.</summary>
    public ReadOnlyMemory<byte> Key => _decodeBuffer.AsMemory(_keyBufferRange.GetValueOrDefault());

    /// <summary>The value of the last valid line. The next line overwrites it.</summary>
    public ReadOnlyMemory<byte> Value => _decodeBuffer.AsMemory(_valueBufferRange.GetValueOrDefault());

    public string? ParseOrGetError(ReadOnlySpan<byte> line)
    {
        (_keyBufferRange, _valueBufferRange, _usedBytes) = (null, null, 0);
        if (_decodeBuffer.Length < line.Length)
            _decodeBuffer = new byte[line.Length + line.Length / 4];
        string? error;
        try
        {
            Utf8JsonReader reader = new(line);
            error = ReadObject(ref reader);
        }
        catch (JsonException e)
        {
            error = $"this is not JSON: {JsonErrorFormatter.GetReason(e)} at column {e.BytePositionInLine + 1}";
        }
        return error ?? (_keyBufferRange is null || _valueBufferRange is null
            ? $"{(_keyBufferRange is null ? "key" : "value")} is missing; {SyntaxHint}"
            : null);
    }

    private string? ReadObject(ref Utf8JsonReader reader)
    {
        if (!reader.Read() || reader.TokenType != JsonTokenType.StartObject)
            return SyntaxHint;
        string? error = null;
        while (error is null && reader.Read() && reader.TokenType == JsonTokenType.PropertyName)
            error = ReadField(ref reader);
        // Read on to check that nothing follows the JSON object.
        while (error is null && reader.Read())
            error = SyntaxHint;
        return error;
    }

    private string? ReadField(ref Utf8JsonReader reader)
    {
        if (reader.ValueTextEquals("key"u8))
            return ReadText(ref reader, "key", ref _keyBufferRange);
        if (reader.ValueTextEquals("value"u8))
            return ReadText(ref reader, "value", ref _valueBufferRange);
        if (reader.ValueTextEquals("key_b64"u8))
            return ReadBase64(ref reader, "key", ref _keyBufferRange);
        if (reader.ValueTextEquals("value_b64"u8))
            return ReadBase64(ref reader, "value", ref _valueBufferRange);
        if (reader.ValueTextEquals("create_revision"u8) || reader.ValueTextEquals("mod_revision"u8) || reader.ValueTextEquals("version"u8))
            return reader.Read() && reader.TokenType == JsonTokenType.Number ? null : "revisions and versions must be numbers";
        return $"{ByteEscaping.EscapeAndTruncate(reader.ValueSpan, 40)} is not a field of a record; {SyntaxHint}";
    }

    private string? ReadText(ref Utf8JsonReader reader, string field, ref Range? target)
    {
        if (!reader.Read() || reader.TokenType != JsonTokenType.String)
            return $"{field} is not a string; {SyntaxHint}";
        if (target is not null)
            return $"{field} is given twice";
        if (!TryUnescape(ref reader, out int length))
            return $"{field} is not text (it is not UTF-8, or has half a surrogate pair); give its bytes as {field}_b64";
        target = ClaimBufferRange(length);
        return null;
    }

    private string? ReadBase64(ref Utf8JsonReader reader, string field, ref Range? target)
    {
        if (!reader.Read() || reader.TokenType != JsonTokenType.String || !TryUnescape(ref reader, out int length)
            || Base64.DecodeFromUtf8InPlace(_decodeBuffer.AsSpan(_usedBytes, length), out length) != OperationStatus.Done)
            return $"{field}_b64 is not a string of base64";
        if (target is not null)
            return $"{field} is given twice";
        target = ClaimBufferRange(length);
        return null;
    }

    /// <summary>Copies the current string to the free part of the buffer.</summary>
    private bool TryUnescape(ref Utf8JsonReader reader, out int length)
    {
        try
        {
            length = reader.CopyString(_decodeBuffer.AsSpan(_usedBytes));
            return true;
        }
        catch (InvalidOperationException)
        {
            length = 0;
            return false;
        }
    }

    private Range ClaimBufferRange(int length)
    {
        _usedBytes += length;
        return (_usedBytes - length).._usedBytes;
    }
}
