using System.Buffers;
using System.Buffers.Text;
using System.Text.Json;
using Regatta.Cli.Output;
using Regatta.Protocol;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>
/// Turns one JSON object into a record. A subclass knows one format's fields. Its methods return an error message, or null. Buffers are
/// reused for each record.
/// </summary>
internal abstract class JsonRecordParser
{
    protected RecordPart Key { get; } = new("key");

    protected RecordPart Value { get; } = new("value");

    /// <summary>Says what a record looks like.</summary>
    protected abstract string SyntaxHint { get; }

    /// <summary>Set to leave out the current record.</summary>
    protected bool IsIgnored { get; set; }

    /// <param name="json">Valid UTF-8.</param>
    /// <returns>Null if the record is left out.</returns>
    public ParsedRecord? Parse(ReadOnlySpan<byte> json, long position)
    {
        Reset();
        try
        {
            if ((ReadObject(json) ?? Complete()) is { } error)
                return ParsedRecord.Malformed(position, error);
        }
        catch (JsonException e)
        {
            return ParsedRecord.Malformed(
                position, $"this is not JSON: {JsonErrorFormatter.GetReason(e)} at column {e.BytePositionInLine + 1}");
        }
        catch (InvalidOperationException)
        {
            return ParsedRecord.Malformed(position, "a string has half a surrogate pair; give binary data as key_b64 or value_b64");
        }

        return IsIgnored ? null : new ParsedRecord(position, Key.Bytes, Value.Bytes);
    }

    protected static bool TryReadNumber(ref Utf8JsonReader reader, out bool isZero)
    {
        reader.Read();
        isZero = reader.ValueSpan is [(byte)'0'];
        return reader.TokenType == JsonTokenType.Number;
    }

    protected static bool IsRevisionField(ref Utf8JsonReader reader) =>
        reader.ValueTextEquals("create_revision"u8) || reader.ValueTextEquals("mod_revision"u8) || reader.ValueTextEquals("version"u8);

    protected static string? SkipRevision(ref Utf8JsonReader reader) =>
        TryReadNumber(ref reader, out _) ? null : "revisions and versions must be numbers";

    protected virtual void Reset()
    {
        Key.Clear();
        Value.Clear();
        IsIgnored = false;
    }

    /// <summary>Reads the value of the field at whose name the reader stands.</summary>
    protected abstract string? ReadField(ref Utf8JsonReader reader, ReadOnlySpan<byte> json);

    /// <summary>Is called after the last field.</summary>
    protected virtual string? Complete()
    {
        if (!Key.IsSet)
            return $"key is missing; {SyntaxHint}";
        return Value.IsSet ? null : $"value is missing; {SyntaxHint}";
    }

    protected string UnknownField(ref Utf8JsonReader reader) =>
        $"{ByteEscaping.EscapeAndTruncate(reader.ValueSpan, 40)} is not a field of a record; {SyntaxHint}";

    private string? ReadObject(ReadOnlySpan<byte> json)
    {
        Utf8JsonReader reader = new(json);
        if (!reader.Read() || reader.TokenType != JsonTokenType.StartObject)
            return SyntaxHint;
        while (reader.Read() && reader.TokenType == JsonTokenType.PropertyName)
        {
            if (ReadField(ref reader, json) is { } error)
                return error;
        }

        // This throws if anything follows the object.
        reader.Read();
        return null;
    }

    /// <summary>The key or the value of the current record. Each method reads the value of the field at which the reader stands.</summary>
    protected sealed class RecordPart(string name)
    {
        private byte[] _buffer = [];
        private int? _length;

        public bool IsSet => _length is not null;

        public ReadOnlyMemory<byte> Bytes => _buffer.AsMemory(0, _length ?? 0);

        public void Clear() => _length = null;

        public string? Set(ReadOnlySpan<byte> bytes)
        {
            bytes.CopyTo(Reserve(bytes.Length));
            return SetLength(bytes.Length);
        }

        public string? ReadText(ref Utf8JsonReader reader)
        {
            reader.Read();
            return reader.TokenType == JsonTokenType.String ? CopyString(ref reader) : $"{name} is not a string";
        }

        public string? ReadBase64(ref Utf8JsonReader reader, string field)
        {
            reader.Read();
            if (reader.TokenType != JsonTokenType.String)
                return $"{field} is not a string of base64";
            Span<byte> text = Reserve(reader.ValueSpan.Length);
            OperationStatus status = Base64.DecodeFromUtf8InPlace(text[..reader.CopyString(text)], out int length);
            return status == OperationStatus.Done ? SetLength(length) : $"{field} is not a string of base64";
        }

        /// <summary>A string stands for its content. Other JSON is kept exactly as the input has it, so no number is rounded.</summary>
        public string? ReadAny(ref Utf8JsonReader reader, ReadOnlySpan<byte> json)
        {
            reader.Read();
            if (reader.TokenType == JsonTokenType.String)
                return CopyString(ref reader);
            if (reader.TokenType == JsonTokenType.Null)
                return $"{name} is null; remove the record, or write \"\" for an empty value";
            int start = (int)reader.TokenStartIndex;
            reader.Skip();
            return Set(json[start..(int)reader.BytesConsumed]);
        }

        private string? CopyString(ref Utf8JsonReader reader) => SetLength(reader.CopyString(Reserve(reader.ValueSpan.Length)));

        private string? SetLength(int length)
        {
            if (IsSet)
                return $"{name} is given twice";
            _length = length;
            return null;
        }

        private Span<byte> Reserve(int length)
        {
            if (_buffer.Length < length)
                _buffer = new byte[length + (length / 4)];
            return _buffer;
        }
    }
}
