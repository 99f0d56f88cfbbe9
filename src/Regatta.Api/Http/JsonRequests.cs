using System.Runtime.InteropServices;
using System.Text;
using System.Text.Json;
using Google.Protobuf;
using Google.Protobuf.Reflection;
using Regatta.Protocol.Parsing;

namespace Regatta.Api.Http;

/// <summary>Parses the JSON requests of one call within its memory budget. Not thread-safe.</summary>
/// <remarks>The cost is estimated from the tokens. It cannot be measured, because most of what the parser allocates is garbage.</remarks>
internal sealed class JsonRequests(JsonParser parser, IParseBudget budget)
{
    private const int ObjectBytes = 128;
    private const int ValueBytes = 48;

    /// <summary>The maximum number of decimal digits for which every integer fits in a double without rounding.</summary>
    private const int ExactDigits = 15;

    private long _cost;

    /// <summary>Parses the next request. Empty input is treated as <c>{}</c>.</summary>
    public IMessage Parse(ReadOnlyMemory<byte> json, MessageDescriptor type)
    {
        if (json.IsEmpty)
            json = "{}"u8.ToArray();
        int longest = Scan(json.Span, out int longIntegers);
        // The parser holds one token at a time, in UTF-16.
        budget.Charge(_cost + (2L * longest));
        using StreamReader text = new(WithExactIntegers(json, longIntegers), Encoding.UTF8, false, bufferSize: 256);
        IMessage request = parser.Parse(text, type);
        budget.Charge(_cost);
        return request;
    }

    private static Utf8JsonReader ReaderOf(ReadOnlySpan<byte> json) => new(json, new() { MaxDepth = HttpBodies.MostLevels });

    private static bool IsLongInteger(ref Utf8JsonReader reader) =>
        reader.TokenType == JsonTokenType.Number && reader.ValueSpan.Length > ExactDigits && !reader.ValueSpan.ContainsAny(".eE"u8);

    /// <summary>
    /// Wraps long JSON integers in quotes. The parser would otherwise read them as doubles, which would round lease ids and revisions.
    /// </summary>
    private static MemoryStream WithExactIntegers(ReadOnlyMemory<byte> json, int count)
    {
        if (count == 0 && MemoryMarshal.TryGetArray(json, out ArraySegment<byte> same))
            return new MemoryStream(same.Array!, same.Offset, same.Count);
        MemoryStream text = new(json.Length + (2 * count));
        int copied = 0;
        for (Utf8JsonReader reader = ReaderOf(json.Span); reader.Read();)
        {
            if (!IsLongInteger(ref reader))
                continue;
            text.Write(json.Span[copied..(int)reader.TokenStartIndex]);
            text.Write("\""u8);
            text.Write(reader.ValueSpan);
            text.Write("\""u8);
            copied = (int)reader.BytesConsumed;
        }

        text.Write(json.Span[copied..]);
        text.Position = 0;
        return text;
    }

    /// <summary>Adds a request's cost to the total, and returns the length of its longest token.</summary>
    private int Scan(ReadOnlySpan<byte> json, out int longIntegers)
    {
        int longest = longIntegers = 0;
        _cost += json.Length;
        for (Utf8JsonReader reader = ReaderOf(json); reader.Read();)
        {
            _cost += reader.TokenType switch
            {
                JsonTokenType.StartObject or JsonTokenType.StartArray => ObjectBytes,
                JsonTokenType.String or JsonTokenType.Number => ValueBytes,
                _ => 0,
            };
            longest = Math.Max(longest, reader.ValueSpan.Length);
            longIntegers += IsLongInteger(ref reader) ? 1 : 0;
        }

        return longest;
    }
}
