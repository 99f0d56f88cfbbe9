using System.Buffers.Text;
using System.Text.Json;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>Parses the records that <c>export</c> and <c>kv get</c> write. Rejects any other field, to catch typos.</summary>
internal sealed class RegattaRecordParser(ImportNotes notes) : JsonRecordParser
{
    private bool _hasRevisionBeforeValue;

    protected override string SyntaxHint =>
        $"a record is an object with key (or key_b64) and value (or value_b64), unless {RecordColumns.KeyOptionName} names a field";

    protected override void Reset()
    {
        base.Reset();
        _hasRevisionBeforeValue = false;
    }

    protected override string? ReadField(ref Utf8JsonReader reader, ReadOnlySpan<byte> json)
    {
        if (reader.ValueTextEquals("key"u8))
            return Key.ReadText(ref reader);
        if (reader.ValueTextEquals("value"u8))
            return Value.ReadAny(ref reader, json);
        if (reader.ValueTextEquals("key_b64"u8))
            return Key.ReadBase64(ref reader, "key_b64");
        if (reader.ValueTextEquals("value_b64"u8))
            return Value.ReadBase64(ref reader, "value_b64");
        if (reader.ValueTextEquals("expires"u8) || reader.ValueTextEquals("left_seconds"u8))
            return ReadTtl(ref reader);
        if (!IsRevisionField(ref reader))
            return UnknownField(ref reader);
        _hasRevisionBeforeValue |= !Value.IsSet;
        return SkipRevision(ref reader);
    }

    protected override string? Complete()
    {
        // etcd's records have the same names in another order, and their key and value are base64.
        if (_hasRevisionBeforeValue && !Key.Bytes.IsEmpty && Base64.IsValid(Key.Bytes.Span) && Base64.IsValid(Value.Bytes.Span))
            return "this looks like a record of etcd, with its key and value in base64; add --format etcd, or else remove the revisions";
        return base.Complete();
    }

    private string? ReadTtl(ref Utf8JsonReader reader)
    {
        reader.Read();
        if (reader.TokenType is JsonTokenType.Null or JsonTokenType.False)
            return null;
        if (reader.TokenType is not (JsonTokenType.Number or JsonTokenType.True))
            return "expires must be true or false, and left_seconds a number or null";
        if (!IsIgnored)
            notes.LeasedKeys++;
        IsIgnored = true;
        return null;
    }
}
