using System.Text.Json;

namespace Regatta.Cli.Bulk.Formats;

/// <summary>Parses an entry of <c>consul kv export</c>: the key is text, and the value is base64.</summary>
internal sealed class ConsulRecordParser(ImportNotes notes) : JsonRecordParser
{
    private bool _hasFlags;

    protected override string SyntaxHint => "a record of Consul is an object with key, flags, and value in base64";

    protected override void Reset()
    {
        base.Reset();
        _hasFlags = false;
    }

    protected override string? ReadField(ref Utf8JsonReader reader, ReadOnlySpan<byte> json)
    {
        if (reader.ValueTextEquals("key"u8))
            return Key.ReadText(ref reader);
        if (reader.ValueTextEquals("value"u8))
            return Value.ReadBase64(ref reader, "value");
        if (reader.ValueTextEquals("flags"u8))
            return ReadFlags(ref reader);
        if (!reader.ValueTextEquals("namespace"u8) && !reader.ValueTextEquals("partition"u8))
            return UnknownField(ref reader);
        // These say where the export was made.
        reader.Skip();
        return null;
    }

    // Many plain words are valid base64, so only the flags show that this is Consul's format.
    protected override string? Complete() => _hasFlags ? base.Complete() : $"flags is missing; {SyntaxHint}";

    private string? ReadFlags(ref Utf8JsonReader reader)
    {
        _hasFlags = TryReadNumber(ref reader, out bool isZero);
        if (!_hasFlags)
            return "flags must be a number";
        notes.KeysWithFlags += isZero ? 0 : 1;
        return null;
    }
}
