using System.Collections;
using System.Diagnostics.CodeAnalysis;

namespace Regatta.Client.Caching;

/// <summary>
/// All keys with a prefix and their parsed values, at one revision of the table. It never changes, so read related keys from the same
/// snapshot. Thread-safe.
/// </summary>
/// <remarks>
/// Keys include the prefix, and are enumerated in no particular order. Looking up a key without the prefix throws
/// <see cref="ArgumentException"/>, because the snapshot cannot know whether it exists. A lookup allocates nothing.
/// </remarks>
/// <typeparam name="T">The type of the values. Snapshots share them, so it should be immutable.</typeparam>
[SuppressMessage("Naming", "CA1710", Justification = "Snapshot is the field's term.")]
public sealed class CacheSnapshot<T> : IReadOnlyDictionary<string, T>
{
    private readonly string _prefix;

    internal CacheSnapshot(string prefix, long revision, HashTrie<CachedValue<T>> items)
    {
        _prefix = prefix;
        Revision = revision;
        Items = items;
    }

    /// <summary>The revision of the table that the snapshot equals. It also advances when keys outside the prefix change.</summary>
    public long Revision { get; }

    public int Count => Items.Count;

    public IEnumerable<string> Keys => Items.Select(static item => item.Key);

    public IEnumerable<T> Values => Items.Select(static item => item.Value.Value);

    internal HashTrie<CachedValue<T>> Items { get; }

    /// <exception cref="KeyNotFoundException">The key does not exist at this revision.</exception>
    public T this[string key] =>
        TryGetValue(key, out T? value) ? value : throw new KeyNotFoundException($"The key '{key}' does not exist at revision {Revision}.");

    public bool ContainsKey(string key) => TryFind(key, out _);

    public bool TryGetValue(string key, [MaybeNullWhen(false)] out T value)
    {
        bool exists = TryFind(key, out CachedValue<T> item);
        value = item.Value;
        return exists;
    }

    /// <summary>Returns the key's bytes and revision, for example for a conditional write. Null if the key does not exist.</summary>
    public TableEntry? GetEntry(string key) => TryFind(key, out CachedValue<T> item) ? item.Entry : null;

    public IEnumerator<KeyValuePair<string, T>> GetEnumerator()
    {
        foreach ((string key, CachedValue<T> item) in Items)
            yield return new KeyValuePair<string, T>(key, item.Value);
    }

    IEnumerator IEnumerable.GetEnumerator() => GetEnumerator();

    private bool TryFind(string key, out CachedValue<T> item)
    {
        if (Items.TryGetValue(key, out item))
            return true;
        if (key.StartsWith(_prefix, StringComparison.Ordinal))
            return false;
        throw new ArgumentException($"The cache has only keys that begin with '{_prefix}'. Did you mean '{_prefix}{key}'?", nameof(key));
    }
}

/// <summary>A notification that a cache has a snapshot with new content.</summary>
/// <param name="ChangedKeys">
/// The keys that were written or deleted since the subscriber's previous update; in its first update, all keys. A key that the snapshot
/// lacks was deleted.
/// </param>
/// <typeparam name="T">The type of the values.</typeparam>
public sealed record CacheUpdate<T>(CacheSnapshot<T> Snapshot, IReadOnlyCollection<string> ChangedKeys);
