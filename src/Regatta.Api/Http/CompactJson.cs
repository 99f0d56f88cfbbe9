using System.Buffers;
using System.Text;
using System.Text.Encodings.Web;
using System.Text.Json;
using System.Text.Json.Nodes;

namespace Regatta.Api.Http;

/// <summary>Writes JSON as etcd does, without extra spaces or escapes, because scripts search the raw text.</summary>
internal static class CompactJson
{
    public static string Serialize(JsonNode value) => Serialize(writer => value.WriteTo(writer));

    public static string Serialize(Action<Utf8JsonWriter> write)
    {
        ArrayBufferWriter<byte> text = new();
        using (Utf8JsonWriter writer = new(text, new() { Encoder = JavaScriptEncoder.UnsafeRelaxedJsonEscaping }))
            write(writer);
        return Encoding.UTF8.GetString(text.WrittenSpan);
    }
}
