using System.Text;
using System.Text.Json;
using System.Text.Json.Serialization;
using System.Text.Json.Serialization.Metadata;

namespace Regatta.Client;

/// <summary>A key and its value, as read from an <c>IKeyValueTable</c>.</summary>
/// <param name="Revision">The table revision at which the key was last written (etcd's mod revision).</param>
public sealed record TableEntry(string Key, ReadOnlyMemory<byte> Value, long Revision)
{
    public string Text => Encoding.UTF8.GetString(Value.Span);

    /// <summary>Deserializes the value from JSON.</summary>
    /// <param name="type">
    /// Type metadata from a <see cref="JsonSerializerContext"/>. If null, reflection and camelCase names are used.
    /// </param>
    /// <exception cref="JsonException">The value is not valid JSON for the requested type.</exception>
    public T? Json<T>(JsonTypeInfo<T>? type = null) =>
        JsonSerializer.Deserialize(Value.Span, type ?? KeyValueTableExtensions.GetReflectionTypeInfo<T>());
}

/// <summary>A watch event of an <c>IKeyValueTable</c>: one key was written or deleted.</summary>
/// <param name="Entry">The key with its new value; null if the key was deleted.</param>
public sealed record TableChange(string Key, TableEntry? Entry, long Revision);

/// <summary>Extension methods that write text and JSON values to an <c>IKeyValueTable</c>.</summary>
public static class KeyValueTableExtensions
{
    /// <inheritdoc cref="IKeyValueTable.PutAsync"/>
    public static Task<long> PutAsync(this IKeyValueTable table, string key, string value, CancellationToken token = default)
    {
        ArgumentNullException.ThrowIfNull(table);
        return table.PutAsync(key, Encoding.UTF8.GetBytes(value), token);
    }

    /// <inheritdoc cref="IKeyValueTable.TryPutAsync"/>
    public static Task<bool> TryPutAsync(
        this IKeyValueTable table, string key, string value, TableEntry? before, CancellationToken token = default)
    {
        ArgumentNullException.ThrowIfNull(table);
        return table.TryPutAsync(key, Encoding.UTF8.GetBytes(value), before, token);
    }

    /// <inheritdoc cref="IKeyValueTable.PutAsync"/>
    /// <param name="type">Optional JSON type metadata; see <see cref="TableEntry.Json{T}"/>.</param>
    public static Task<long> PutJsonAsync<T>(
        this IKeyValueTable table, string key, T value, JsonTypeInfo<T>? type = null, CancellationToken token = default)
    {
        ArgumentNullException.ThrowIfNull(table);
        return table.PutAsync(key, JsonSerializer.SerializeToUtf8Bytes(value, type ?? GetReflectionTypeInfo<T>()), token);
    }

    internal static JsonTypeInfo<T> GetReflectionTypeInfo<T>() => (JsonTypeInfo<T>)JsonSerializerOptions.Web.GetTypeInfo(typeof(T));
}
