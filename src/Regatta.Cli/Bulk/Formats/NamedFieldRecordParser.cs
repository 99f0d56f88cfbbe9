using System.Buffers;
using System.Text;
using System.Text.Json;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>Parses any object. The key is a field that the user has named. The value is another, or an object of all others.</summary>
internal sealed class NamedFieldRecordParser(RecordColumns columns) : JsonRecordParser
{
    private readonly byte[] _keyField = Encoding.UTF8.GetBytes(columns.KeyOrDefault);
    private readonly byte[]? _valueField = columns.Value is null ? null : Encoding.UTF8.GetBytes(columns.Value);
    private readonly ArrayBufferWriter<byte> _otherFields = new();

    protected override string SyntaxHint => columns.Value is null
        ? $"a record is an object with the field {columns.KeyOrDefault}"
        : $"a record is an object with the fields {columns.KeyOrDefault} and {columns.Value}";

    protected override void Reset()
    {
        base.Reset();
        _otherFields.ResetWrittenCount();
        _otherFields.Write("{"u8);
    }

    protected override string? ReadField(ref Utf8JsonReader reader, ReadOnlySpan<byte> json)
    {
        if (reader.ValueTextEquals(_keyField))
            return ReadKey(ref reader, json);
        if (_valueField is null)
            CopyField(ref reader, json);
        else if (reader.ValueTextEquals(_valueField))
            return Value.ReadAny(ref reader, json);
        else
            reader.Skip();
        return null;
    }

    protected override string? Complete()
    {
        _otherFields.Write("}"u8);
        if (_valueField is null)
            Value.Set(_otherFields.WrittenSpan);
        return base.Complete();
    }

    private string? ReadKey(ref Utf8JsonReader reader, ReadOnlySpan<byte> json)
    {
        Utf8JsonReader value = reader;
        value.Read();
        if (value.TokenType is not (JsonTokenType.String or JsonTokenType.Number))
            return $"{columns.KeyOrDefault} must be a string or a number, because it is the key";
        return Key.ReadAny(ref reader, json);
    }

    private void CopyField(ref Utf8JsonReader reader, ReadOnlySpan<byte> json)
    {
        _otherFields.Write(_otherFields.WrittenCount > 1 ? ",\""u8 : "\""u8);
        _otherFields.Write(reader.ValueSpan);
        _otherFields.Write("\":"u8);
        reader.Read();
        int start = (int)reader.TokenStartIndex;
        reader.Skip();
        _otherFields.Write(json[start..(int)reader.BytesConsumed]);
    }
}
