using System.Collections.Immutable;

namespace Regatta.Client.Caching;

/// <summary>A key with its bytes and its parsed value. The value is the type's default if the bytes are invalid.</summary>
internal readonly record struct CachedValue<T>(TableEntry Entry, T Value)
{
    // The dictionary compares an old value with the new one. That must not run the application's Equals.
    public bool Equals(CachedValue<T> other) => ReferenceEquals(Entry, other.Entry);

    public override int GetHashCode() => Entry.GetHashCode();
}

/// <summary>
/// The keys at the latest revision that a cache has received, including those with invalid values. Changing a key takes O(log n) time, and
/// leaves earlier values of <see cref="Items"/> as they are. Not thread-safe.
/// </summary>
/// <param name="parse">Throws if the value does not parse.</param>
/// <param name="validate">Returns what is wrong with a value, or null.</param>
internal sealed class CacheContent<T>(Func<TableEntry, T> parse, Func<T, string?>? validate)
{
    private readonly SortedDictionary<string, string> _errorsByKey = new(StringComparer.Ordinal);

    public ImmutableDictionary<string, CachedValue<T>> Items { get; private set; } = [];

    /// <summary>The sum of <see cref="CacheSize.Of(TableEntry)"/> over all keys.</summary>
    public long Bytes { get; private set; }

    /// <summary>Describes the invalid values, or returns null if there are none.</summary>
    public string? DescribeErrors()
    {
        if (_errorsByKey.Count == 0)
            return null;
        (string key, string error) = _errorsByKey.First();
        string others = _errorsByKey.Count > 1 ? $" ({_errorsByKey.Count} keys are invalid)" : "";
        return $"key {key}: {error}{others}";
    }

    /// <summary>Returns the changes that turn this content into the given entries.</summary>
    public List<TableChange> Diff(IReadOnlyList<TableEntry> entries)
    {
        List<TableChange> changes = [];
        HashSet<string> deletedKeys = [.. Items.Keys];
        foreach (TableEntry entry in entries)
        {
            deletedKeys.Remove(entry.Key);
            if (!Contains(entry))
                changes.Add(new TableChange(entry.Key, entry));
        }

        changes.AddRange(deletedKeys.Select(static key => new TableChange(key, Entry: null)));
        return changes;
    }

    public void Apply(IReadOnlyList<TableChange> changes)
    {
        if (changes.Count == 0)
            return;
        ImmutableDictionary<string, CachedValue<T>>.Builder items = Items.ToBuilder();
        foreach ((string key, TableEntry? entry) in changes)
        {
            _errorsByKey.Remove(key);
            CachedValue<T>? next = entry is null ? null : new CachedValue<T>(entry, Parse(entry));
            if (items.TryGetValue(key, out CachedValue<T> previous))
                Bytes -= CacheSize.Of(previous.Entry);
            if (next is null)
            {
                items.Remove(key);
                continue;
            }

            items[key] = next.Value;
            Bytes += CacheSize.Of(next.Value.Entry);
        }

        Items = items.ToImmutable();
    }

    // Two histories can use the same revision for different values, so compare the bytes too.
    private bool Contains(TableEntry entry) =>
        Items.TryGetValue(entry.Key, out CachedValue<T> item)
        && item.Entry.Revision == entry.Revision
        && item.Entry.Value.Span.SequenceEqual(entry.Value.Span);

    private T Parse(TableEntry entry)
    {
        try
        {
            T value = parse(entry);
            if (validate?.Invoke(value) is { } error)
                _errorsByKey.Add(entry.Key, error);
            return value;
        }
        catch (Exception e)
        {
            // Both functions are the application's code, and can throw anything.
            _errorsByKey.Add(entry.Key, e.Message);
            return default!;
        }
    }
}
