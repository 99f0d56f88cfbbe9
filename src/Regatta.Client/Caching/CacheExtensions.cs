using System.Text.Json.Serialization.Metadata;

namespace Regatta.Client.Caching;

/// <summary>Starts a <see cref="TableCache{T}"/>.</summary>
public static class CacheExtensions
{
    /// <summary>Keeps the keys with a prefix in memory, with their values parsed from JSON. Completes with the first snapshot.</summary>
    /// <remarks>
    /// The first snapshot from a site includes everything that this client has read or written. The client's later reads see everything
    /// that the cache has shown. The cache uses the client's options, but has its own connection: dispose it separately.
    /// </remarks>
    /// <param name="prefix">Empty for all keys.</param>
    /// <param name="type">Type metadata from a <c>JsonSerializerContext</c>.</param>
    /// <exception cref="ArgumentException">An option is invalid.</exception>
    /// <exception cref="RegattaException">
    /// There is no snapshot in a file, and no valid revision arrived within <see cref="CacheOptions{T}.StartTimeout"/>. Or the keys exceed
    /// <see cref="CacheOptions{T}.MaxBytes"/>.
    /// </exception>
    public static Task<TableCache<T>> CacheJsonAsync<T>(
        this RegattaClient client, string table, string prefix, JsonTypeInfo<T> type, CacheOptions<T>? options = null,
        CancellationToken token = default)
    {
        ArgumentNullException.ThrowIfNull(type);
        return client.CacheAsync(table, prefix, entry => entry.Json(type), options, token);
    }

    /// <summary>Like <see cref="CacheJsonAsync"/>, for values in any format.</summary>
    /// <param name="parse">Called once for each new value, never concurrently. If it throws, the cache rejects the revision.</param>
    /// <inheritdoc cref="CacheJsonAsync"/>
    public static async Task<TableCache<T>> CacheAsync<T>(
        this RegattaClient client, string table, string prefix, Func<TableEntry, T> parse, CacheOptions<T>? options = null,
        CancellationToken token = default)
    {
        TableCache<T> cache = client.CreateCache(table, prefix, parse, options);
        try
        {
            await cache.StartAsync(token).ConfigureAwait(false);
            return cache;
        }
        catch
        {
            await cache.DisposeAsync().ConfigureAwait(false);
            throw;
        }
    }

    /// <summary>Creates a cache that has not been started.</summary>
    internal static TableCache<T> CreateCache<T>(
        this RegattaClient client, string table, string prefix, Func<TableEntry, T> parse, CacheOptions<T>? options)
    {
        ArgumentNullException.ThrowIfNull(client);
        ArgumentNullException.ThrowIfNull(table);
        ArgumentNullException.ThrowIfNull(parse);
        return new TableCache<T>(client.Options, client.GetSession(table), table, prefix, parse, options ?? new CacheOptions<T>());
    }
}
