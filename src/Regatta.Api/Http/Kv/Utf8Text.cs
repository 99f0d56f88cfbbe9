using System.Buffers;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Unicode;

namespace Regatta.Api.Http.Kv;

/// <summary>
/// Wraps bytes that are valid UTF-8 and have no ASCII control characters except tabs and line breaks. Serialized as a JSON string.
/// </summary>
[JsonConverter(typeof(Converter))]
internal sealed class Utf8Text
{
    private static readonly SearchValues<byte> ControlCharacters =
        SearchValues.Create([.. Enumerable.Range(0, ' ').Except(['\t', '\n', '\r']).Append(0x7F).Select(static code => (byte)code)]);

    private readonly ReadOnlyMemory<byte> _bytes;

    private Utf8Text(ReadOnlyMemory<byte> bytes) => _bytes = bytes;

    /// <returns>Null if the bytes are binary data rather than text.</returns>
    public static Utf8Text? Of(ReadOnlyMemory<byte> bytes) =>
        !bytes.Span.ContainsAny(ControlCharacters) && Utf8.IsValid(bytes.Span) ? new(bytes) : null;

    /// <summary>
    /// Writes the string in segments to save memory: the JSON writer needs a buffer six times the size of the text that it escapes.
    /// </summary>
    internal sealed class Converter : JsonConverter<Utf8Text>
    {
        private const int SegmentBytes = 1024;

        public override Utf8Text Read(ref Utf8JsonReader reader, Type typeToConvert, JsonSerializerOptions options) =>
            throw new NotSupportedException("no request has a JSON body");

        public override void Write(Utf8JsonWriter writer, Utf8Text value, JsonSerializerOptions options)
        {
            ReadOnlySpan<byte> rest = value._bytes.Span;
            for (; rest.Length > SegmentBytes; rest = rest[SegmentBytes..])
                writer.WriteStringValueSegment(rest[..SegmentBytes], isFinalSegment: false);
            writer.WriteStringValueSegment(rest, isFinalSegment: true);
        }
    }
}
