using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;
using Regatta.Protocol.Mvcc;

namespace Regatta.Client;

/// <summary>A key and its value, as read from an <c>IKeyValueTable</c>.</summary>
/// <param name="Revision">The table revision at which the key was last written (etcd's mod revision).</param>
public sealed record TableEntry(string Key, ReadOnlyMemory<byte> Value, long Revision)
{
    /// <summary>The value, decoded as UTF-8.</summary>
    public string Text => Encoding.UTF8.GetString(Value.Span);

    /// <summary>Deserializes the value from JSON. A byte order mark is ignored.</summary>
    /// <param name="type">Type metadata from a <see cref="JsonSerializerContext"/>.</param>
    /// <exception cref="JsonException">The value is not valid JSON for the requested type, or is <c>null</c>.</exception>
    public T Json<T>(JsonTypeInfo<T> type)
    {
        ReadOnlySpan<byte> json = Value.Span;
        if (json.StartsWith(Encoding.UTF8.Preamble))
            json = json[Encoding.UTF8.Preamble.Length..];
        return JsonSerializer.Deserialize(json, type) ?? throw new JsonException("The JSON value is null.");
    }

    /// <summary>Describes the entry without its value, which can be a secret.</summary>
    public override string ToString() => $"TableEntry {{ Key = {Key}, Revision = {Revision}, Value = {Value.Length} bytes }}";

    internal static TableEntry From(KeyValue pair) => new(KeyEncoding.Decode(pair.Key.Span), pair.Value.Memory, pair.ModRevision);
}
