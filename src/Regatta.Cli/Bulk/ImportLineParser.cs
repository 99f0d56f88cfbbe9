using System.Buffers;
using System.Buffers.Text;
using System.Text.Json;
using System.Text.Unicode;
using Google.Protobuf;
using Regatta.Cli.Output;
using Regatta.Protocol;

namespace Regatta.Cli.Bulk;

/// <summary>
/// Parses one input line of <c>import</c>: a JSON object with a key ("key" or "key_b64") and a value ("value" or "value_b64"). Ignores the
/// revision fields that <c>kv get -o jsonl</c> prints, and rejects any other field to catch typos. Reuses its buffer for each line.
/// </summary>
/// <param name="keyPrefix">Is put before each key, unless the first key has it already. Can be empty.</param>
internal sealed class ImportLineParser(ByteString keyPrefix)
{
    private const string SyntaxHint = "a record is an object with key (or key_b64) and value (or value_b64)";

    private readonly ArrayBufferWriter<byte> _fullKey = new();
    private byte[] _decodeBuffer = [];
    private int _usedBytes;
    private Range? _keyBufferRange;
    private Range? _valueBufferRange;

    /// <summary>Whether the keys have the prefix already, as those of <c>export --prefix</c> do. Null before the first record.</summary>
    private bool? _hasWholeKeys;

    /// <summary>The key of the last valid line, with the prefix. The next line overwrites it.</summary>
    public ReadOnlyMemory<byte> Key => _fullKey.WrittenMemory;

    /// <summary>The value of the last valid line. The next line overwrites it.</summary>
    public ReadOnlyMemory<byte> Value => _decodeBuffer.AsMemory(_valueBufferRange.GetValueOrDefault());

    public string? ParseOrGetError(ReadOnlySpan<byte> line)
    {
        (_keyBufferRange, _valueBufferRange, _usedBytes) = (null, null, 0);
        if (_decodeBuffer.Length < line.Length)
            _decodeBuffer = new byte[line.Length + line.Length / 4];
        try
        {
            return ReadObject(line) ?? CompleteRecord();
        }
        catch (JsonException e)
        {
            return $"this is not JSON: {JsonErrorFormatter.GetReason(e)} at column {e.BytePositionInLine + 1}";
        }
    }

    private string? ReadObject(ReadOnlySpan<byte> line)
    {
        Utf8JsonReader reader = new(line);
        if (!reader.Read() || reader.TokenType != JsonTokenType.StartObject)
            return SyntaxHint;
        string? error = null;
        while (error is null && reader.Read() && reader.TokenType == JsonTokenType.PropertyName)
            error = ReadField(ref reader, line);
        // Read on to check that nothing follows the JSON object.
        while (error is null && reader.Read())
            error = SyntaxHint;
        return error;
    }

    private string? CompleteRecord()
    {
        if (_keyBufferRange is null)
            return $"key is missing; {SyntaxHint}";
        if (_valueBufferRange is null)
            return $"value is missing; {SyntaxHint}";
        ReadOnlySpan<byte> key = _decodeBuffer.AsSpan(_keyBufferRange.Value);
        if (!keyPrefix.IsEmpty && key.IsEmpty)
            return "the key is empty";
        bool isWholeKey = key.StartsWith(keyPrefix.Span);
        _hasWholeKeys ??= isWholeKey;
        if (isWholeKey != _hasWholeKeys)
            return DescribeMixedKeys(isWholeKey);
        _fullKey.ResetWrittenCount();
        _fullKey.Write(isWholeKey ? [] : keyPrefix.Span);
        _fullKey.Write(key);
        return null;
    }

    // Such a file is most likely the export of more than the prefix.
    private string DescribeMixedKeys(bool isWholeKey)
    {
        string prefix = ByteEscaping.Escape(keyPrefix.Span);
        string problem = isWholeKey ? $"begins with {prefix}, but the first key does not" : $"lacks {prefix}, but the first key has it";
        return $"the key {problem}; with --prefix, either all keys or none must begin with it";
    }

    private string? ReadField(ref Utf8JsonReader reader, ReadOnlySpan<byte> line)
    {
        // Comparing such a name would throw.
        if (reader.ValueIsEscaped && !TryUnescape(ref reader, out _))
            return $"a field's name is not text (it is not UTF-8, or has half a surrogate pair); {SyntaxHint}";
        if (reader.ValueTextEquals("key"u8))
            return ReadKey(ref reader);
        if (reader.ValueTextEquals("value"u8))
            return ReadValue(ref reader, line);
        if (reader.ValueTextEquals("key_b64"u8))
            return ReadBase64(ref reader, "key", ref _keyBufferRange);
        if (reader.ValueTextEquals("value_b64"u8))
            return ReadBase64(ref reader, "value", ref _valueBufferRange);
        if (reader.ValueTextEquals("create_revision"u8) || reader.ValueTextEquals("mod_revision"u8) || reader.ValueTextEquals("version"u8))
            return reader.Read() && reader.TokenType == JsonTokenType.Number ? null : "revisions and versions must be numbers";
        return $"{ByteEscaping.EscapeAndTruncate(reader.ValueSpan, 40)} is not a field of a record; {SyntaxHint}";
    }

    private string? ReadKey(ref Utf8JsonReader reader)
    {
        reader.Read();
        if (reader.TokenType == JsonTokenType.String)
            return CopyText(ref reader, "key", ref _keyBufferRange);
        return $"key is not a string; {SyntaxHint}";
    }

    /// <summary>A string stands for its content. Any other JSON is stored exactly as the line has it, so no number is rounded.</summary>
    private string? ReadValue(ref Utf8JsonReader reader, ReadOnlySpan<byte> line)
    {
        reader.Read();
        if (reader.TokenType == JsonTokenType.String)
            return CopyText(ref reader, "value", ref _valueBufferRange);
        if (reader.TokenType == JsonTokenType.Null)
            return "value is null; remove the record, or write \"\" for an empty value";
        if (_valueBufferRange is not null)
            return "value is given twice";
        int start = (int)reader.TokenStartIndex;
        reader.Skip();
        ReadOnlySpan<byte> json = line[start..(int)reader.BytesConsumed];
        if (!Utf8.IsValid(json))
            return "value is not UTF-8; give its bytes as value_b64";
        json.CopyTo(_decodeBuffer.AsSpan(_usedBytes));
        _valueBufferRange = ClaimBufferRange(json.Length);
        return null;
    }

    private string? CopyText(ref Utf8JsonReader reader, string field, ref Range? target)
    {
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
