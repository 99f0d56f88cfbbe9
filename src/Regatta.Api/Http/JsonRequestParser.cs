using System.Runtime.InteropServices;
using System.Text;
using System.Text.Json;
using System.Text.Unicode;
using Google.Protobuf;
using Google.Protobuf.Reflection;
using Regatta.Protocol.Parsing;

namespace Regatta.Api.Http;

/// <summary>Parses the JSON requests of one call within its memory budget. Not thread-safe.</summary>
/// <remarks>The cost is estimated from the tokens. It cannot be measured, because most of what the parser allocates is garbage.</remarks>
internal sealed class JsonRequestParser(JsonParser parser, IParseMemoryBudget budget)
{
    private const int ObjectOverheadBytes = 128;
    private const int ValueOverheadBytes = 48;

    /// <summary>The maximum number of decimal digits for which every integer fits in a double without rounding.</summary>
    private const int MaxExactDoubleDigits = 15;

    private long _estimatedMemoryBytes;

    /// <summary>Empty input is treated as <c>{}</c>.</summary>
    public IMessage Parse(ReadOnlyMemory<byte> json, MessageDescriptor type)
    {
        if (json.IsEmpty)
            json = "{}"u8.ToArray();
        if (!Utf8.IsValid(json.Span))
            throw new InvalidDataException("it is not UTF-8");
        int maxTokenBytes = ChargeAndMeasureLongestToken(json.Span, out int longIntegerCount);
        // The parser holds one token at a time, in UTF-16.
        budget.SetChargedBytes(_estimatedMemoryBytes + (2L * maxTokenBytes));
        using StreamReader text = new(QuoteLongIntegers(json, longIntegerCount), Encoding.UTF8, false, bufferSize: 256);
        IMessage request = parser.Parse(text, type);
        budget.SetChargedBytes(_estimatedMemoryBytes);
        return request;
    }

    private static Utf8JsonReader ReaderOf(ReadOnlySpan<byte> json) => new(json, new() { MaxDepth = HttpBodies.MaxJsonDepth });

    private static bool IsLongInteger(ref Utf8JsonReader reader) =>
        reader.TokenType == JsonTokenType.Number && reader.ValueSpan.Length > MaxExactDoubleDigits
        && !reader.ValueSpan.ContainsAny(".eE"u8);

    /// <summary>
    /// Wraps long JSON integers in quotes. The parser would otherwise read them as doubles, which would round lease ids and revisions.
    /// </summary>
    private static MemoryStream QuoteLongIntegers(ReadOnlyMemory<byte> json, int count)
    {
        if (count == 0 && MemoryMarshal.TryGetArray(json, out ArraySegment<byte> segment))
            return new MemoryStream(segment.Array!, segment.Offset, segment.Count);
        MemoryStream text = new(json.Length + (2 * count));
        int copiedBytes = 0;
        for (Utf8JsonReader reader = ReaderOf(json.Span); reader.Read();)
        {
            if (!IsLongInteger(ref reader))
                continue;
            text.Write(json.Span[copiedBytes..(int)reader.TokenStartIndex]);
            text.Write("\""u8);
            text.Write(reader.ValueSpan);
            text.Write("\""u8);
            copiedBytes = (int)reader.BytesConsumed;
        }

        text.Write(json.Span[copiedBytes..]);
        text.Position = 0;
        return text;
    }

    /// <summary>Adds a request's cost to the total, and returns the length of its longest token.</summary>
    private int ChargeAndMeasureLongestToken(ReadOnlySpan<byte> json, out int longIntegerCount)
    {
        int maxTokenBytes = longIntegerCount = 0;
        _estimatedMemoryBytes += json.Length;
        for (Utf8JsonReader reader = ReaderOf(json); reader.Read();)
        {
            _estimatedMemoryBytes += reader.TokenType switch
            {
                JsonTokenType.StartObject or JsonTokenType.StartArray => ObjectOverheadBytes,
                JsonTokenType.String or JsonTokenType.Number => ValueOverheadBytes,
                _ => 0,
            };
            maxTokenBytes = Math.Max(maxTokenBytes, reader.ValueSpan.Length);
            longIntegerCount += IsLongInteger(ref reader) ? 1 : 0;
        }

        return maxTokenBytes;
    }
}
