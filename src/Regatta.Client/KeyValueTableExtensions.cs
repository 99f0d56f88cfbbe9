using System.Text;
using System.Text.Json.Serialization.Metadata;

namespace Regatta.Client;

/// <summary>Text and JSON values for an <c>IKeyValueTable</c>. Text is stored as UTF-8. Nothing here uses reflection.</summary>
public static class KeyValueTableExtensions
{
    /// <inheritdoc cref="IKeyValueTable.PutAsync"/>
    public static Task<long> PutAsync(
        this IKeyValueTable table, string key, string value, TimeSpan? ttl = null, CancellationToken token = default)
    {
        ArgumentNullException.ThrowIfNull(table);
        return table.PutAsync(key, Encoding.UTF8.GetBytes(value), ttl, token);
    }

    /// <inheritdoc cref="IKeyValueTable.TryPutAsync"/>
    public static Task<WriteResult> TryPutAsync(
        this IKeyValueTable table, string key, string value, TableEntry? before, CancellationToken token = default)
    {
        ArgumentNullException.ThrowIfNull(table);
        return table.TryPutAsync(key, Encoding.UTF8.GetBytes(value), before, token);
    }

    /// <summary>Reads a key, and deserializes its value with <see cref="TableEntry.Json"/>.</summary>
    /// <returns>Null if the key does not exist.</returns>
    public static async Task<T?> GetJsonAsync<T>(
        this IKeyValueTable table, string key, JsonTypeInfo<T> type, CancellationToken token = default)
        where T : class
    {
        ArgumentNullException.ThrowIfNull(table);
        TableEntry? entry = await table.GetAsync(key, token).ConfigureAwait(false);
        return entry?.Json(type);
    }

    /// <inheritdoc cref="IKeyValueTable.PutAsync"/>
    public static Task<long> PutJsonAsync<T>(
        this IKeyValueTable table, string key, T value, JsonTypeInfo<T> type, TimeSpan? ttl = null, CancellationToken token = default)
    {
        ArgumentNullException.ThrowIfNull(table);
        return table.PutAsync(key, TableTransaction.ToJson(value, type), ttl, token);
    }

    /// <summary>
    /// Reads a value, changes it and writes it back, without losing anybody else's write. If the key has changed in between, it starts
    /// over. The key loses any TTL.
    /// </summary>
    /// <param name="update">
    /// Takes the current value, or null if the key does not exist, and returns the new one. It can be called several times. To write
    /// nothing, throw.
    /// </param>
    /// <returns>The revision at which the value was written.</returns>
    public static async Task<long> UpdateJsonAsync<T>(
        this IKeyValueTable table, string key, Func<T?, T> update, JsonTypeInfo<T> type, CancellationToken token = default)
        where T : class
    {
        ArgumentNullException.ThrowIfNull(table);
        ArgumentNullException.ThrowIfNull(update);
        while (true)
        {
            TableEntry? before = await table.GetAsync(key, token).ConfigureAwait(false);
            T updated = update(before?.Json(type));
            WriteResult result = await table.TryPutAsync(key, TableTransaction.ToJson(updated, type), before, token).ConfigureAwait(false);
            if (result.Succeeded)
                return result.Revision;
        }
    }
}
