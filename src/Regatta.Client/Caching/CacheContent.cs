namespace Regatta.Client.Caching;

/// <summary>A key with its bytes and its parsed value. The value is the type's default if the bytes are invalid.</summary>
internal readonly record struct CachedValue<T>(TableEntry Entry, T Value);

/// <summary>
/// The keys at the latest revision that a cache has received, including those with invalid values. Changing a key takes O(log n) time, and
/// leaves earlier values of <see cref="Items"/> as they are. Not thread-safe.
/// </summary>
/// <param name="parse">Throws if the value does not parse.</param>
/// <param name="validate">Returns what is wrong with a value, or null.</param>
internal sealed class CacheContent<T>(Func<TableEntry, T> parse, Func<T, string?>? validate)
{
    private readonly SortedDictionary<string, string> _errorsByKey = new(StringComparer.Ordinal);

    public HashTrie<CachedValue<T>> Items { get; private set; } = new(StringComparer.Ordinal);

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
        HashSet<string> deletedKeys = [.. Items.Select(static item => item.Key)];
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
        // A revision can change a key twice.
        Dictionary<string, CachedValue<T>?> newValues = new(changes.Count);
        foreach ((string key, TableEntry? entry) in changes)
        {
            _errorsByKey.Remove(key);
            newValues[key] = entry is null ? null : new CachedValue<T>(entry, Parse(entry));
        }

        foreach ((string key, CachedValue<T>? newValue) in newValues)
        {
            if (Items.TryGetValue(key, out CachedValue<T> oldValue))
                Bytes -= CacheSize.Of(oldValue.Entry);
            if (newValue is not null)
                Bytes += CacheSize.Of(newValue.Value.Entry);
        }

        Items = Items.With(newValues);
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
